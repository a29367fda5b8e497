"""Reserved and contextual keywords of the model language."""

import re
from functools import lru_cache

PLAIN = frozenset(
    {
        "param",
        "let",
        "require",
        "traits",
        "role",
        "dist",
        "link",
        "place",
        "timed",
        "immediate",
        "measure",
        "expect",
        "property",
        "sweep",
        "units",
    }
)
COMPOSED = frozenset({"component", "use", "import", "for", "if", "join"})
STATEMENTS = PLAIN | COMPOSED
CONTINUED = frozenset({"else"})
CLAUSES = frozenset({"flush", "when", "weight", "priority", "resets"})
OPERATORS = frozenset({"in", "and", "or", "not", "mod", "div", "true", "false"})

RESERVED = STATEMENTS | CONTINUED | CLAUSES | OPERATORS

# `accept` is a common name, so it begins a statement only if a code follows, as in the grammar.
ACCEPT = r"accept(?=\s+(?:[A-Z]\d+\b|\w+\s*:))"

TIMED_ONLY = frozenset({"servers", "memory", "speed", "scaled"})
TRANSFER_ONLY = frozenset({"share", "cap", "latency"})
FATES = frozenset({"keeps", "discards"})
AFTER_ARCS = TIMED_ONLY | TRANSFER_ONLY | FATES | {"when", "weight", "priority", "resets", "over"}

CONTEXTUAL = (
    TIMED_ONLY
    | TRANSFER_ONLY
    | FATES
    | frozenset(  # keywords only in certain positions
        {
            "none",
            "capacity",
            "order",
            "over",
            "within",
            "abs",
            "inf",
            "as",
            "at",
            "total",
            "where",
            "always",
            "invariant",
            "time",
            "until",
            "before",
            "from",
            "to",
            "longest",
            "any",
            "clock",
            "of",
        }
    )
)

TYPES = ("count", "number", "probability", "bool", "time", "bytes")
FUNCTIONS = ("abs", "floor", "ceil", "min", "max", "sqrt", "ln", "exp")
MEASURES = (
    "P",
    "E",
    "throughput",
    "utilisation",
    "sojourn",
    "quantile",
    "applied",
    "applied_share",
)
PLAIN_CLAIMS = ("live", "bounded", "deadlock_free", "reversible", "progress")
COUNT_CLAIMS = ("survives", "max_staleness")
CLAIMS = ("always", "invariant", *PLAIN_CLAIMS, "home", "leads", *COUNT_CLAIMS)
REDUCTIONS = ("sum", "min", "max", "all", "any")  # over an index
# Distributions with a grammar of their own.
COMBINATORS = (
    "mix",
    "shift",
    "scale",
    "total",
    "maximum",
    "shared",
    "part",
    "phases",
    "fit",
    "joint",
)


# w[2].idle
_PATH = re.compile(r"[^\W\d]\w*(?:\[[^\]`\n]*\])?(?:\.[^\W\d]\w*(?:\[[^\]`\n]*\])?)*\Z")


@lru_cache(maxsize=4096)
def quoted(name: str) -> str:
    """Put a name in backquotes if it is reserved or is not an identifier or path."""
    bare = (name.isidentifier() or _PATH.match(name)) and name not in RESERVED
    return name if bare else f"`{name}`"


def quote_identifier(name: str) -> str:
    """Put a name in backquotes unless it is an unreserved identifier."""
    return name if name.isidentifier() and name not in RESERVED else f"`{name}`"
