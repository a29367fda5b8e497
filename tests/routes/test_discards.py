"""Every result of a mechanism says how many gradients are discarded, and by which transitions."""

import pytest

import spn
from spn.cli.main import main
from spn.cli.watch.panels import compute_measures
from spn.cli.watch.tasks import Revision, Task

DROPPING = """units none
param odds : number = 3
place idle = 3, busy, received
immediate start : idle -> busy
timed train : busy -> received ~ exp(mean = 1)  servers inf
immediate absorb : received -> idle  weight odds
immediate drop : received -> idle
role read : start  role gradient : received  role update : absorb
measure steps = applied(throughput(start))
"""
NOTE = "25 % of the gradients are discarded by drop, and do not count as steps"
ROUTE = "gradient is read by start, passes through busy and received, is applied by absorb"


def list_notes(result):
    return [note for note in result.list_notes() if note.kind is spn.NoteKind.DISCARDS]


def test_the_share_is_a_measure_and_a_note():
    result = spn.solve(spn.parse(DROPPING), seed=1)
    assert (result["steps"], result["discarded"]) == pytest.approx((2.25, 0.25))
    (note,) = list_notes(result)
    assert (str(note), note.subjects) == (NOTE, ("drop",))


@pytest.mark.parametrize(
    ("measure", "name"),
    [("discarded = P(discarded)", "discarded"), ("discarded = throughput(drop)", "P(discarded)")],
)
def test_the_users_measures_are_neither_repeated_nor_replaced(measure, name):
    result = spn.solve(spn.parse(f"{DROPPING} measure {measure}"), seed=1)
    assert [x for x in result.measures if result[x] == pytest.approx(0.25)] == [name]
    assert [str(note) for note in list_notes(result)] == [NOTE]


@pytest.mark.parametrize("late", ["train", "absorb"])
def test_discards_are_not_subtracted_twice(late):
    failing = DROPPING + "timed fail : busy -> idle ~ exp(mean = 3)  servers inf\n"
    with pytest.raises(spn.ModelError, match=f"never reach {late}"):
        spn.parse(failing + f"measure wrong = applied(throughput({late}))")


def test_any_transition_before_the_losses_can_count_the_gradients():
    result = spn.solve(spn.parse(DROPPING + "measure same = applied(throughput(train))"))
    assert result["same"] == pytest.approx(2.25)


def test_a_lost_copy_of_the_parameters_is_not_named_as_a_discard():
    text = DROPPING.replace("start : idle ->", "start : idle, ?cache ->").replace(
        "read :", "start :"
    )
    text += """place sent, cache
    timed fetch : -> sent ~ det(1)
    immediate lose : sent ->
    immediate store : sent, flush cache -> cache
    role read : fetch"""
    (note,) = list_notes(spn.simulate(spn.parse(text), seed=1, precision=0.05))
    assert note.subjects == ("drop",)


def test_a_rare_discard_does_not_lengthen_a_simulation():
    model = spn.parse(DROPPING, odds=1000)
    default = spn.simulate(model, seed=1, precision=0.01)
    selected = spn.simulate(model, seed=1, precision=0.01, precise_for=["steps", "staleness"])
    assert default.converged and default.details["firings"] == selected.details["firings"]


def test_a_bundled_mechanism_reports_its_discards_only_if_it_has_some():
    for backups, shares in ((1, [(0.25,)]), (0, [])):
        model = spn.parse('import "sgd/backup_workers.spn"', workers=4, backups=backups)
        notes = list_notes(spn.simulate(model, seed=1))
        assert [note.shares for note in notes] == [pytest.approx(x, abs=0.005) for x in shares]


def test_a_comparison_gives_the_range_of_the_share():
    table = spn.compare([spn.parse(DROPPING)], {"odds": [1, 3]}, guarantees=False)
    assert [row["discarded"] for row in table] == pytest.approx([0.5, 0.25])
    assert [str(note) for note in list_notes(table)] == [NOTE.replace("25", "25 to 50")]


def test_a_comparison_has_the_share_of_every_point_even_if_the_first_discards_nothing():
    text = DROPPING.replace(
        "immediate drop : received -> idle", "if odds < 9 { immediate drop : received -> idle }"
    )
    table = spn.compare([spn.parse(text)], {"odds": [9, 3]}, guarantees=False)
    assert [row["discarded"] for row in table] == pytest.approx([0, 0.25])


@pytest.mark.heavy
@pytest.mark.parametrize("command", ["solve", "simulate", "compare"])
def test_commands_print_the_share_and_the_route(command, tmp_path, capsys):
    path = tmp_path / "dropping.spn"
    path.write_text(DROPPING)
    assert main([command, str(path), "--seed", "1"]) == 0
    output = " ".join(capsys.readouterr().out.split())
    assert NOTE in output and ROUTE in output


@pytest.mark.heavy
def test_the_live_page_shows_both_without_a_click(tmp_path):
    path = tmp_path / "dropping.spn"
    path.write_text(DROPPING)
    task = Task("measures", compute_measures, (Revision(argument=str(path), path=path, seed=1),))
    blocks = compute_measures(task, print).blocks
    visible = [str(block) for block in blocks if isinstance(block, str | spn.Note)]
    assert NOTE in visible and any(ROUTE in text for text in visible)


@pytest.mark.heavy
def test_the_route_of_a_bundled_mechanism_is_printed_only_on_request(capsys):
    for flags, is_printed in (([], False), (["-v"], True)):
        assert main(["solve", "sgd/async_ps.spn", *flags]) == 0
        assert ("A gradient is read by" in capsys.readouterr().out) == is_printed
