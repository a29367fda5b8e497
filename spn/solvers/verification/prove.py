"""Proofs and refutations of a model's properties, for given or for all parameter values."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, replace
from typing import Any

from spn.core import budget
from spn.core.display import ResultBlock, Tabular
from spn.core.errors import ModelError, make_error, suggest
from spn.core.expr.symbols import format_formula
from spn.core.formatting import join_names
from spn.core.immutable import immutable
from spn.core.keywords import strict_keywords
from spn.core.model import Model, Property, validate_model
from spn.core.note import Note
from spn.core.result import Verdict
from spn.core.table import Column, Table
from spn.io.loading import ModelSource, load_if_path
from spn.solvers.verification.allowances import scale_work
from spn.solvers.verification.properties import get_count
from spn.solvers.verification.size_checks import format_sizes
from spn.solvers.verification.verdicts import ProofSearch
lazy from spn.solvers.verification.smtlib import format_script

LARGEST_WORK = 4_000_000  # a judgement of how long a user will wait for a run that attains a limit
NO_DEADLOCK = Property(name="no_deadlock", claim="deadlock_free")


@immutable(kw_only=True, repr=False, enforced=True)
class Proofs(Tabular):
    """The result of :func:`spn.prove`. ``proofs[name]`` is the :class:`Verdict` of a property.

    Attributes
    ----------
    properties : mapping of str to Verdict
        The outcomes by name.
    for_all, domain : tuple of str
        The parameters that proofs cover, and the conditions under which their values are valid.
    smtlib : str
        With ``smtlib=True``, the proof obligations as an SMT-LIB 2 script. Its header says what
        they take on trust.
    without_obligations : tuple of str
        The proved properties that this script does not cover.
    """

    properties: Mapping[str, Verdict]
    for_all: tuple[str, ...] = ()
    domain: tuple[str, ...] = ()
    smtlib: str = ""
    without_obligations: tuple[str, ...] = ()

    def __getitem__(self, name: str) -> Verdict:
        return self.properties[name]

    def __bool__(self) -> bool:
        return all(self.properties.values())

    def _summarize(self, proof: Verdict) -> str:
        if proof and self.for_all:
            return f"proved for all {join_names(self.for_all)}"
        if proof.holds is None and proof.story:
            return "undecided; fails with some delays"
        return f"refuted for {format_sizes([proof.size])}" if proof.size else proof.verdict

    def __iter__(self) -> Iterator[str]:
        return iter(self.properties)

    def __len__(self) -> int:
        return len(self.properties)

    def to_table(self) -> Table:
        """Return the verdict on each property."""
        rows = tuple((name, self._summarize(p)) for name, p in self.properties.items())
        return Table((Column("property"), Column("verdict")), rows)

    def to_records(self) -> list[dict[str, Any]]:
        """Return the name, verdict and reason of each property."""
        return [
            {"property": name, "verdict": p.verdict, "reason": p.reason}
            for name, p in self.properties.items()
        ]

    def to_dict(self) -> dict[str, Any]:
        """Convert to JSON-compatible data."""
        properties = {
            name: {"verdict": p.verdict, **asdict(p)} for name, p in self.properties.items()
        }
        return {"for_all": self.for_all, "domain": self.domain, "properties": properties}

    def _state_verdicts(self) -> Iterator[str]:
        """Yield one sentence for each outcome, beginning with the refuted properties."""
        scope = f" for all values of {join_names(self.for_all)}" if self.for_all else ""
        for holds, singular, plural in (
            (False, "does not hold", "do not hold"),
            (None, "could be neither proved nor refuted", "could be neither proved nor refuted"),
            (True, "is proved", "are proved"),
        ):
            names = [name for name, p in self.properties.items() if p.holds is holds]
            where = scope if holds else ""
            if len(names) == 1:
                yield f"The property {names[0]} {singular}{where}."
            elif holds and len(names) == len(self):
                subject = "Both" if len(names) == 2 else f"All {len(names)}"
                yield f"{subject} properties {plural}{where}."
            elif names:
                yield f"The properties {join_names(names)} {plural}{where}."

    def blocks(self, verbose: bool = False) -> Iterator[ResultBlock]:
        """Yield the verdicts and counterexamples; if `verbose`, also invariants and all firings."""
        yield " ".join(self._state_verdicts())
        yield self.to_table()
        first_with: dict[object, str] = {}
        for name, p in self.properties.items():
            if p.holds and not (verbose or p.story):
                if not p.untimed:  # The reason may limit the proof to the model's own delays.
                    yield f"{name}: {p.summarise_reason()}"
                if p.assumptions:
                    yield f"The proof of {name} assumes {join_names(p.assumptions)}."
                continue
            leads = {True: ". This run reaches it:", False: ". Counterexample:", None: ":"}
            lead = leads[p.holds] if p.story else ""
            yield f"{name}: {p.reason}{lead}"
            if p.assumptions:
                yield f"  It assumes {join_names(p.assumptions)}."
            first = first_with.setdefault((p.invariants, p.story, p.firings), name)
            if first != name and (p.story or p.invariants[1:]):
                yield f"  The same {'run' if p.story else 'invariants'} as for {first}."
                continue
            facts = p.invariants if verbose or not p.story else ()
            yield from (f"  {line}" for line in (*p.story, *facts))
            if p.checked and p.holds is not False:
                yield f"  It holds for {format_sizes(p.checked)}."
            if p.advice:
                yield f"  {p.advice}."
            if verbose and p.firings:
                yield f"  All firings: {', '.join(p.firings)}"
        if self.domain and any(self.properties.values()):
            yield f"The proofs cover the values that the model allows: {', '.join(self.domain)}."
        for name in self.without_obligations:
            yield Note(f"{name} has no SMT obligations; the script says why")
        if not verbose and any(self.properties.values()):
            yield "--verbose shows the reason and the invariants behind each proof."


@budget.limited
@strict_keywords
def prove(
    model: ModelSource,
    for_all: str | Sequence[str] = (),
    *,
    smtlib: bool = False,
    max_seconds: float | None = None,
) -> Proofs:
    """Prove or refute the properties of a model, without solving it.

    Parameters
    ----------
    model : Model or path
        If it declares no property, deadlock freedom is examined.
    for_all : str or sequence of str
        Count parameters. A proof covers all their valid values, and parameters whose defaults
        depend on them follow. Other parameters keep their values.
    smtlib : bool
        Whether to repeat each proof with the SMT solver alone, and keep its queries in
        ``Proofs.smtlib``, so that another solver can check them.
    max_seconds : float, optional
        Time limit. What is not decided by then is undecided. Without one, the search ends after a
        fixed amount of work. A limit above 60 s raises that amount in proportion.

    Returns
    -------
    Proofs
        True if all properties are proved.

    Raises
    ------
    ModelError
        If a name in `for_all` is not a count parameter.

    Examples
    --------
    >>> spn.prove(spn.load("sgd/ssp.spn"), for_all=["workers", "bound"])["no_deadlock"].verdict
    'proved'
    """
    model = load_if_path(model)
    names = _check_names(validate_model(model), for_all)
    claims = model.properties or (NO_DEADLOCK,)
    search = ProofSearch(model, names)
    with budget.share(0.6 if smtlib else 1):  # The script repeats the proofs that succeeded.
        verdicts = search.decide(claims)
        if not names:
            verdicts = [
                _add_largest_staleness(search, *x) for x in zip(claims, verdicts, strict=True)
            ]
    proofs = Proofs(
        properties={p.name: verdict for p, verdict in zip(claims, verdicts, strict=True)},
        for_all=names,
        domain=tuple(map(format_formula, search.domain)),
    )
    if not smtlib:
        return proofs
    script, omitted = format_script(model, names, zip(claims, verdicts, strict=True))
    return replace(proofs, smtlib=script, without_obligations=tuple(omitted))


def _add_largest_staleness(search: ProofSearch, p: Property, verdict: Verdict) -> Verdict:
    """Show how close a run can get to a proved limit on staleness, if little work finds that out."""
    if (
        not (p.claim == "max_staleness" and verdict.untimed and get_count(p) > 0)
        or search.is_large()
    ):
        return verdict
    with budget.allow(scale_work(LARGEST_WORK)):
        ages, _ = search.find_ages(0.9)
    with budget.suspended():
        return search.single_size.add_largest(verdict) if ages.run else verdict


def _check_names(model: Model, for_all: str | Sequence[str]) -> tuple[str, ...]:
    names = [x.strip() for x in for_all.split(",")] if isinstance(for_all, str) else for_all
    is_parametric = model.text_definition and not model.has_edited_net
    counts = [p.name for p in model.parameters if p.kind == "count" and is_parametric]
    for name in names:
        if name not in counts:
            help = (
                suggest(name, counts)
                if counts
                else "declare it with `param NAME : count` in a model file"
            )
            raise make_error(
                ModelError, "E0212", f"{model.name} has no count parameter {name!r}", help=help
            )
    return tuple(dict.fromkeys(names))
