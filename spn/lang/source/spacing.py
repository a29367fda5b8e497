"""Spacing, line-break priorities and alignment columns within a statement.

A single pass classifies each token by its neighbours, its region of the statement and its bracket
depth.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from spn.core.immutable import immutable
from spn.lang.syntax.concrete_syntax import Piece
from spn.lang.syntax.keywords import AFTER_ARCS, CONTEXTUAL, FATES, RESERVED
from spn.lang.syntax.units import is_unit

TRANSITIONS = frozenset({"timed", "immediate", "join"})
CLAUSES = AFTER_ARCS - {"over"}
# The tokens that are aligned in each kind of statement.
COLUMNS = {
    "param": (":", "="),
    "let": (":", "="),
    "dist": ("=",),
    "measure": ("=",),
    "place": ("=",),
    "property": (":",),
}

# Line-break penalties, lowest preferred. Each enclosing bracket adds DEEPER.
_CLAUSE, _DISTRIBUTION, _OUTPUTS, _COMMA, _OR, _AND, _COMPARE, _SUM, _PRODUCT, _EQUALS = range(
    10, 110, 10
)
_BODY = 0
DEEPER = 1000
# A long statement continues after this mark, so that its body has the whole width.
_BODY_MARKS = {"let": "=", "dist": "=", "measure": "=", "property": ":", "require": ":"}
_RANKS = {
    **dict.fromkeys(
        ("within", "where", "in", "for", "at", "over", "total", "before", "as", "|"), _CLAUSE
    ),
    **dict.fromkeys(("==", "!=", "<", "<=", ">", ">="), _COMPARE),
    **dict.fromkeys(("*", "/", "mod", "div"), _PRODUCT),
    **{"or": _OR, "and": _AND, "+": _SUM, "-": _SUM},
}
# contextual words that are keywords there too
_INSIDE_BRACKETS = frozenset({"until", "before", "from", "to", "at", "over", "total"})
_AFTER_KEYWORDS = frozenset(
    {("within", "abs"), ("total", "over"), ("total", "until"), (":", "always"), (":", "invariant")}
)


@immutable()
class Word:
    """A token or comment with the white space before it.

    ``hard`` forces a line break, and ``rank`` is the penalty of an optional one (None forbids it).
    ``column`` marks the start of an aligned cell.
    """

    text: str
    space: str = " "
    rank: int | None = None
    hard: bool = False
    column: int | None = None


def words(pieces: Sequence[Piece], keyword: str) -> list[Word]:
    """Assign spacing to the tokens and comments of a statement, up to a block."""
    tokens = [p for p in pieces if p.kind != "comment"]
    spaced = _Spacing(tokens, keyword)
    formatted = [spaced.word(at) for at in range(len(tokens))]
    if keyword == "place" and any(w.rank == _COMMA for w in formatted):
        formatted = [replace(w, column=None) for w in formatted]
    return formatted if len(tokens) == len(pieces) else _with_comments(pieces, formatted)


def _with_comments(pieces: Sequence[Piece], formatted: Sequence[Word]) -> list[Word]:
    """Reinsert comments, keeping the line breaks that they require."""
    merged: list[Word] = []
    tokens = iter(formatted)
    commented = False
    hard = False
    for at, piece in enumerate(pieces):
        if piece.kind != "comment":
            word = next(tokens)
            merged.append(
                replace(word, space=" ", rank=None, hard=hard, column=None) if commented else word
            )
            commented = hard = False
            continue
        alone = piece.breaks > 0 and (at + 1 == len(pieces) or pieces[at + 1].breaks > 0)
        rank = None if piece.line_comment or commented else _PRODUCT
        merged.append(
            Word(piece.text, "  " if piece.line_comment else " ", rank, hard=hard or alone)
        )
        commented = True
        hard = piece.line_comment or alone
    return merged


@dataclass(slots=True)
class _Spacing:
    """Scanner state; ``operand`` is true after a value, where a sign is a binary operator."""

    tokens: Sequence[Piece]
    keyword: str
    operand: bool = False
    keyed: bool = False  # was the last token a keyword?
    signed: bool = False  # was it a sign before a value?
    depth: int = 0
    region: str = "head"  # then "arcs", "type", "value" or "clauses"
    column: int = 0
    clauses: bool = False
    tight: set[int] = field(default_factory=set)  # the quotients written without spaces

    def word(self, at: int) -> Word:
        """Assign spacing to a token. Must be called for each token in order."""
        token = self.tokens[at]
        keyword = self._is_keyword(at)
        self._follow(token, keyword)
        if self.keyword == "use" and self.depth == 1 and self.tokens[at - 1].text == "(":
            formatted = Word(token.text, "", _BODY)
        elif at == 0 or self._close(at, keyword):
            formatted = Word(token.text, "")
        else:
            formatted = self._breakable(at, keyword)
        self._advance(token, keyword)
        return formatted

    # --- keywords and parts of the statement

    def _is_keyword(self, at: int) -> bool:
        token = self.tokens[at]
        if token.kind != "word":
            return False
        if token.text in RESERVED or (at == 0 and token.text == "accept"):
            return token.text not in ("true", "false") and not (
                token.text == "if" and self._is_call(at)
            )
        if token.text not in CONTEXTUAL or at == 0:
            return False
        if self.operand:
            return self.depth == 0 or token.text in _INSIDE_BRACKETS
        if token.text in FATES and self.tokens[at - 1].text == "->":  # or else an output place
            return any(
                x.text not in CLAUSES and x.kind != "mark" for x in self.tokens[at + 1 :][:1]
            )
        return (self.tokens[at - 1].text, token.text) in _AFTER_KEYWORDS

    def _is_call(self, at: int) -> bool:
        """Return whether this ``if`` starts the expression ``if(c, a, b)``."""
        opens = at + 1 < len(self.tokens) and self.tokens[at + 1].text == "("
        return opens and at > 0 and self.tokens[at - 1].text != "else"

    def _follow(self, token: Piece, keyword: bool) -> None:
        """Update the region if this token ends the current one."""
        text = token.text
        if (
            self.keyword in TRANSITIONS
            and self.depth == 0
            and ((text == "~" and token.kind == "mark") or (keyword and text in CLAUSES))
        ):
            self.region = "clauses"
        elif (
            text in ("=", "in", ",") and self.region == "type" and (token.kind == "mark" or keyword)
        ):
            self.region = "head" if text == "," else "value"
        elif text == ":" and self.keyword == "let":  # after an argument with a default
            self.region = "head"

    def _advance(self, token: Piece, keyword: bool) -> None:
        text = token.text
        mark = token.kind == "mark"
        self.signed = mark and text in ("+", "-") and not self.operand
        self.operand = text in (")", "]", "%") if mark else not keyword
        self.keyed = keyword
        if mark and text in ("(", "["):
            self.depth += 1
        elif mark and text in (")", "]"):
            self.depth -= 1
        elif mark and text == ":" and self.region == "head":
            if self.keyword in TRANSITIONS:
                self.region = "arcs"
            elif self.keyword in ("param", "let", "component"):
                self.region = "type"
            else:
                self.region = "value"
        elif keyword and text == "in" and self.keyword == "measure" and self.region == "head":
            self.region = "type"
        elif mark and text == "=" and self.keyword == "measure":
            self.region = "value"

    # --- close together or not

    def _close(self, at: int, keyword: bool) -> bool:
        """Return whether a token follows the previous one without a space."""
        token = self.tokens[at]
        last = self.tokens[at - 1]
        text = token.text
        if last.kind == "mark":
            if (
                last.text in ("(", "[", ".", "..", "^", "#", "?", "!")
                or self.signed
                or at - 1 in self.tight
            ):
                return True
            if last.text == "*" and self._tight_product():
                return True
        if token.kind != "mark":
            return False
        match text:
            case "," | ")" | "]" | "." | ".." | "^":
                return True
            case "(" | "[":
                return not self.keyed and (last.kind in ("word", "name") or last.text == "]")
            case "*":
                return self._tight_product()
            case ":":
                return self.depth > 0 and self.keyword not in ("component", "let")
            case "/":
                return self._tight_quotient(at)
        return False

    def _tight_product(self) -> bool:
        return (self.region == "arcs" and self.depth == 0) or self.region == "type"

    def _tight_quotient(self, at: int) -> bool:
        """Return whether a slash joins units or literals, as in ``Gbit/s`` or ``2/3``."""
        left = self.tokens[at - 1]
        right = self.tokens[at + 1]
        after = self.tokens[at + 2].text if at + 2 < len(self.tokens) else ""
        number = left.kind == "number" and (at < 2 or self.tokens[at - 2].text != "^")
        by_unit = (
            right.kind == "word"
            and is_unit(right.text)
            and (number or (left.kind == "word" and is_unit(left.text)))
        )
        by_number = number and right.kind == "number" and not is_unit(after) and after != "^"
        if self.region == "type" or by_unit or by_number:
            self.tight.add(at)
            return True
        return False

    # --- breaks and columns

    def _breakable(self, at: int, keyword: bool) -> Word:
        token = self.tokens[at]
        last = self.tokens[at - 1]
        text = token.text
        space = " "
        operator = keyword or token.kind == "mark"
        rank = column = None
        if last.kind == "mark" and last.text == ",":
            rank = _COMMA
        elif operator and text in _RANKS and (self.operand or keyword):
            rank = _RANKS[text]
        elif last.kind == "mark" and last.text == "=" and self.depth == 0:
            rank = _EQUALS
        if last.text == _BODY_MARKS.get(self.keyword) and self.depth == 0:
            rank = _BODY
        if self.depth and keyword and text == "in":
            rank = None
        elif self.keyword in TRANSITIONS and last.text == ":" and not self.depth and rank is None:
            rank = _EQUALS
        if operator and self.depth == 0:
            column = self._column(text)
            if self.keyword in TRANSITIONS:
                rank = {"->": _OUTPUTS, "~": _DISTRIBUTION, ":": None}.get(text, rank)
                if keyword and text in CLAUSES:
                    rank = _CLAUSE
                    space = "  "
        return Word(
            text, space, None if rank is None else rank + DEEPER * self.depth, column=column
        )

    def _column(self, text: str) -> int | None:
        """Return the alignment column that this token starts, if not yet used."""
        if self.keyword in TRANSITIONS:
            clauses = 3 if self.column == 2 else 4
            number = {":": 1, "->": 2, "~": 3}.get(text, clauses if text in CLAUSES else 0)
            number = 0 if self.clauses and number == 4 else number
            self.clauses |= text in CLAUSES
        else:
            marks = COLUMNS.get(self.keyword, ())
            number = 1 + marks.index(text) if text in marks else 0
        if number <= self.column:
            return None
        self.column = number
        return number
