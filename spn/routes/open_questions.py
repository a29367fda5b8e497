"""Stop the results that depend on an open question about a model.

:mod:`spn.structural.lint` asks the questions when a model is loaded. A measure depends on one if a
node of the question can influence what the measure reads. The times that an imported net lacks are
treated in the same way. The question about gradients has its own rule, in ``gradients.flow``.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from spn.core.errors import (
    NO_TIMES,
    OPEN_QUESTION,
    RECORDED_ORDER,
    Diagnostic,
    OpenQuestionError,
    Severity,
    SpnError,
)
from spn.core.expr.nodes import Node
from spn.core.failures import drop_measures
from spn.core.measure import Delay, Measure, Passage, atoms, follows_gradients, measure_rewards
from spn.core.model import Model
from spn.core.net.model import Net, Timed, change_timed, collect_names, timed_transitions
from spn.core.net.names import get_array, get_arrays
from spn.core.net.replays import has_dependent_delays
from spn.routes.gradients.doubts import find_measure_questions
from spn.routes.jobs.losses import ask_about_losses, find_loss_questions
from spn.structural.lint.capacities import ask_about_capacities
from spn.structural.lint.checks import lint_built_model
from spn.structural.lint.interruptions import ask_about_clocks
from spn.structural.lint.recordings import depends_only_on_means
from spn.structural.lint.servers import find_concurrent
lazy from spn.routes.influence import InfluenceGraph, measured_elements
lazy from spn.structural.replicas.tokens import is_large


def require_answers(model: Model) -> Model:
    """Raise OpenQuestionError if there is any open question, for a result about the whole net."""
    model = lint_built_model(model)
    if questions := _list_open(model):
        raise explain_refusal(questions)
    return model


def require_measures(model: Model) -> Model:
    """Raise OpenQuestionError if any measure depends on an open question."""
    model = lint_built_model(model)
    if stopped := _find_stopped(model):
        raise explain_refusal(_unite(model, stopped.values()))
    return _drop_questions(model)


def separate_stopped(model: Model) -> tuple[Model, dict[str, Diagnostic]]:
    """Return the model with the measures that can be computed, and an error for each other one.

    Raises OpenQuestionError if no measure can be computed.
    """
    model = lint_built_model(model)
    stopped = _find_stopped(model)
    if not stopped:
        return _drop_questions(model), {}
    if len(stopped) >= len(model.measures):
        raise explain_refusal(_unite(model, stopped.values()))
    failures = {name: _join(questions) for name, questions in stopped.items()}
    return drop_measures(_drop_questions(model), stopped), failures


def require_given(net: Net, delays: Iterable[Delay], n_lost: float) -> None:
    """Raise OpenQuestionError if a run has lost jobs, and a delay does not say whether they count."""
    if n_lost and (unclear := [delay for delay in delays if delay.needs_given]):
        raise explain_refusal(dict.fromkeys(ask_about_losses(net, delay) for delay in unclear))


def explain_refusal(questions: Iterable[Diagnostic]) -> OpenQuestionError:
    """Return the error with which an analysis asks some questions."""
    return OpenQuestionError(*map(_make_error, questions))


def _list_open(model: Model) -> list[Diagnostic]:
    return [w for w in model.warnings if w.stops_net]


def _drop_questions(model: Model) -> Model:
    """Remove what has been found irrelevant, since the methods derive nets with other nodes."""
    if not (questions := _list_open(model)):
        return model
    return replace(model, warnings=tuple(w for w in model.warnings if w not in questions))


def _find_stopped(model: Model) -> dict[str, list[Diagnostic]]:
    """Map the measures that depend on open questions to these questions."""
    stopped = _find_influenced(model)
    # A solver's own form of a net has lost its roles, and the original has been examined.
    doubts = {} if model.has_edited_net else find_measure_questions(model)
    for name, questions in (find_loss_questions(model) | doubts).items():
        stopped[name] = [*stopped.get(name, ()), *questions]
    return stopped


def _find_influenced(model: Model) -> dict[str, list[Diagnostic]]:
    """Do the same for the questions about the net."""
    if not (model.measures and (questions := _list_open(model))):
        return {}
    # Writing out a large net would delay the question, and a shared draw links distant nodes.
    if is_large(model.net) or has_dependent_delays(model.net.unfold()):
        return dict.fromkeys(model.measure_names, questions)
    net = model.net
    graph = InfluenceGraph(net)
    names = collect_names(net)

    def select(measure: Measure) -> list[Diagnostic]:
        try:
            cone = graph.cone(measured_elements(measure_rewards(measure.body, net), net))
        except SpnError:  # The answers may settle this too.
            return questions
        outside = names.difference(name for _, name in cone)
        own = (d for d in questions if not (d.nodes and outside.issuperset(d.nodes)))
        return [d for d in own if _matters(net, d, measure)]

    return {m.name: own for m in model.measures if (own := select(m))}


def _matters(net: Net, question: Diagnostic, measure: Measure) -> bool:
    """Return False if a question is not raised for this measure, or only after its passages have ended.

    Two disks of a mirror are down only once its data are lost, so the time to that loss is the same
    for any number of repairs at once.
    """
    found = atoms(measure.body)
    nets = [_stop_at(net, atom.condition) for atom in found if isinstance(atom, Passage)]
    has_long_run = len(nets) < len(found)
    names = set(question.nodes)
    if question.code in (RECORDED_ORDER, "W0406") and depends_only_on_means(net, found):
        return False

    def is_raised(net: Net) -> bool:
        match question.code:
            case "W0303" if not has_long_run:
                asked = [t for t in timed_transitions(net) if t.name in names]
                return bool(find_concurrent(net, asked))
            case "W0314" if not has_long_run:
                raised = ask_about_clocks(net, {})
            case "W0324":
                raised = ask_about_capacities(net, [measure.body])
            case _:
                return True
        return any(get_array(d.nodes[0]) in get_arrays(names) for d in raised)

    return is_raised(net) if has_long_run else any(map(is_raised, nets))


def _stop_at(net: Net, end: Node) -> Net:
    """Return the net in which time stands still once a condition holds."""

    def guard(t: Timed) -> Timed:
        return replace(t, guard=~end if t.guard is None else ~end & t.guard)

    return change_timed(net, collect_names(net), guard)


def _unite(model: Model, groups: Iterable[Sequence[Diagnostic]]) -> list[Diagnostic]:
    """Return some questions in their order, with the one about gradients if it matters."""
    needed = dict.fromkeys(d for group in groups for d in group)
    if needed and any(map(follows_gradients, model.measures)):
        needed |= dict.fromkeys(d for d in model.questions if d.code == OPEN_QUESTION)
    return [d for d in dict.fromkeys([*model.warnings, *needed]) if d in needed]


def _make_error(question: Diagnostic) -> Diagnostic:
    if question.code == NO_TIMES:
        message = f"the result depends on delays, but {question.message}"
        return replace(question, code="E0834", message=message, severity=Severity.ERROR)
    message = f"open question {question.code}: {question.message}"
    return replace(question, code="E0445", message=message, severity=Severity.ERROR)


def _join(questions: Sequence[Diagnostic]) -> Diagnostic:
    """Return one error for a measure, since a result holds no more."""
    first, *others = map(_make_error, questions)
    helps = [first.help, *(f"and {d.message}; {d.help}" for d in others)]
    return replace(first, help="\n".join(helps))
