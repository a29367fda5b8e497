"""Every label of a diagram with results, against closed forms and against measures that a user writes.

A simulated label may be off by one unit in its last digit, which is at least two half-widths of a
95 % interval, plus three half-widths of the reference. Even after rounding, that leaves more than
four standard errors, so a label fails by chance with a probability below 0.0001.
"""

import math
import re
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

import spn
from spn.core.expr.units import TIME_UNITS
from spn.core.net.model import ArcKind
from spn.core.result import Estimate
from spn.viz.diagram import overlay
from spn.viz.diagram.readings import Formatter
from tests.rewriting import reorder_statements

ROOT = Path(__file__).parents[3]
PICTURES = ROOT / "tests/data/pictures"
NETS = ROOT / "tests/data/labels"
SHIPPED = [p for p in sorted(ROOT.glob("models/*/*.spn")) if p.parent.name != "library"]
FILES = [*SHIPPED, *ROOT.glob("examples/*.spn"), *sorted([*PICTURES.iterdir(), *NETS.iterdir()])]
SOLVE = partial(spn.solve, seed=1, n_jobs=1)
VALUE = re.compile(r"(?<![\w.])(≈ )?(< )?([\d.]+(?:e-?\d+)?)(?: to ([\d.]+))?(/\w+| %)?")


def draw(model, **options):
    """Return each node with its label, which is the lines that the results add."""
    plain = spn.draw(model, gantt=False, **options).diagram.nodes
    nodes = spn.draw(model, results=SOLVE, **options).diagram.nodes
    return [(n, " ".join(n.notes[len(p.notes) :])) for n, p in zip(nodes, plain, strict=True)]


def read_labels(model, **options):
    return {node.full: label for node, label in draw(model, **options)}


def list_coloured(model):
    return {node.full for node, _ in draw(model) if node.heat}


def load_with(path, text, folder):
    """Load another text in place of a file, so that its relative imports are found."""
    text = re.sub(r'import "(?=\.\./)', f'import "{path.parent.as_posix()}/', text)
    for sibling in path.parent.glob("*.*"):
        text = text.replace(f'"{sibling.name}"', f'"{sibling.as_posix()}"')
    (folder / path.name).write_text(text, encoding="utf-8")
    return spn.load(folder / path.name)


def list_claims(node, label):
    """Yield each printed value with its measures: one per copy, or else those of the tooltip."""
    tooltip = re.findall(r"(?m)^(.*(?:E|throughput|utilisation)\(.*) = (.*)$", node.details)
    if " down" in label:  # No model here has a range of downtimes.
        downtimes = [tooltip.pop()]
    for match in VALUE.finditer(label):
        unit = match[5] or ""
        if label[match.end() :].startswith(" down"):
            measures = [m for m, _ in downtimes]
        elif label[match.end() :].startswith(" busy in all"):
            measures = [m for m, _ in tooltip if " + utilisation(" in m]
        elif label[match.end() :].startswith(" waiting"):
            measures = [m for m, value in tooltip if "waiting" in value]
        elif node.is_closed or "in use" in label or label[: match.start()].endswith("link "):
            measures = [m for m, value in tooltip if ("%" in value) == (unit == " %")]
        elif node.is_place:
            measures = [f"E(#{name})" for name in node.members]
        elif unit == " %":
            measures = [m for m, value in tooltip if "%" in value and not m.startswith("util")]
            measures = measures or [f"utilisation({name})" for name in node.names]
        else:
            measures = [f"throughput({name})" for name in node.names]
        assert measures, (node.full, label)
        if not any(" from " in m for m in measures):  # No measure can name one place of an `or`.
            yield match, measures


def check_claim(match, estimates):
    is_rough, is_bound, low, high, unit = match.groups()
    factor = {None: 1, " %": 100}.get(unit) or float(TIME_UNITS[unit[1:]])
    for text, extreme in ((low, min), (high or low, max)):
        reference = extreme(estimates, key=lambda e: e.value)
        error = reference.error if math.isfinite(reference.error or math.inf) else 0
        slack = 3 * factor * error
        if is_bound:
            assert factor * reference.value < float(text) + slack
            continue
        mantissa, _, exponent = text.partition("e")
        step = 10.0 ** (int(exponent or 0) - len(mantissa.partition(".")[2]))
        slack += step + (0.1 * float(text) if is_rough else 0)
        assert float(text) == pytest.approx(factor * reference.value, abs=slack), match.string


@pytest.mark.heavy
@pytest.mark.parametrize("path", FILES, ids=lambda path: f"{path.parent.name}/{path.stem}")
@pytest.mark.as_written
def test_labels_equal_the_measures_of_solve(path, tmp_path, monkeypatch):
    monkeypatch.setattr(overlay, "MAX_MEASURE", 10**6)
    text = path.read_text(encoding="utf-8")
    versions = [draw(spn.load(path)), draw(load_with(path, reorder_statements(text), tmp_path))]
    # The order of the declarations affects neither which labels there are, nor which colours.
    first, second = (
        {
            frozenset(node.members): (
                node.heat is None,
                re.findall(r"busy|in use|used|down|/\w+", label),
            )
            for node, label in version
        }
        for version in versions
    )
    assert first == second
    for node, label in versions[0]:
        assert node.heat is not None or not re.search("busy|in use", label), node.full
    claims = [
        claim
        for version in versions
        for node, label in version
        if "(?)" not in label
        for claim in list_claims(node, label)
    ]
    if not claims:
        assert path.stem == "lost_credit"  # It takes too long to come to its end.
        return
    bodies = list(dict.fromkeys(body for _, measures in claims for body in measures))
    statements = "".join(f"\nmeasure label_{k} = {body}" for k, body in enumerate(bodies))
    model = load_with(path, text + statements, tmp_path)
    model.net.unfold()
    measures = tuple(m for m in model.measures if m.name.startswith("label_"))
    model = replace(model, measures=measures, properties=(), sweeps=())
    result = spn.solve(model, seed=2, n_jobs=1, max_firings=5e6)
    for match, measures in claims:
        check_claim(match, [result.measures[f"label_{bodies.index(body)}"] for body in measures])


@pytest.mark.parametrize("rewrite", [str, reorder_statements])
def test_a_machine_with_breakdowns_shows_its_work(rewrite):
    """6 parts per hour take 3 and 5 minutes each."""
    model = spn.parse(rewrite((PICTURES / "stations.spn").read_text()))
    labels = read_labels(model)
    assert (labels["lathe"], labels["mill"]) == ("6/h, 30 % busy", "6/h, 50 % busy")
    assert [x.flow for x in spn.draw(model, results=SOLVE).diagram.lines] == pytest.approx(
        [1] * 6, rel=1e-3
    )
    opened = {node.full for node, _ in draw(model, open="all") if node.heat}
    assert opened == {"a", "b", "lathe.process", "mill.process"}


STATIONS = {  # M/M/2 at load 3/4: 27/14 jobs wait, and 3/2 are served.
    "servers": "timed serve : queue -> ~ exp(mean = 1 s) servers 2",
    "self-loop": "place cores = 2 timed serve : queue, cores -> cores ~ exp(mean = 1 s) servers inf",
    "rate": "timed serve : queue -> ~ exp(rate = min(#queue, 2) * 1/s) servers 1",
    "pool": """place idle = 2, busy
        immediate start : queue, idle -> busy
        timed serve : busy -> idle ~ exp(mean = 1 s) servers inf""",
}


@pytest.mark.parametrize("form", STATIONS)
def test_a_queue_has_one_colour_however_its_servers_are_written(form):
    """The scale ends at the second queue, an M/M/1 at load 0.8 in which 3.2 jobs wait."""
    model = spn.parse(f"""place queue, other
    timed arrive : -> queue ~ exp(rate = 1.5/s)
    timed enter : -> other ~ exp(rate = 0.8/s)
    timed leave : other -> ~ exp(rate = 1/s) servers 1
    {STATIONS[form]}""")
    ((node, label),) = (x for x in draw(model) if x[0].full == "queue")
    is_simulated = form == "self-loop"
    assert re.fullmatch(r"mean 1.93" if form == "pool" else r"mean 3.43? 1.93? waiting", label)
    assert node.heat == pytest.approx(27 / 14 / 3.2, rel=0.05 if is_simulated else 1e-4)


def test_a_timeout_serves_nobody_and_a_batch_is_served_as_a_whole():
    """The numbers of jobs 0, 1 and 2 have the weights 6 : 3 : 1, and then 2 : 2 : 1."""
    start = "place queue capacity 2 timed arrive : -> queue ~ exp(rate = 1/s)\n"
    impatient = """timed serve : queue -> ~ exp(rate = 1/s) servers 1
    timed give_up : queue -> ~ exp(rate = 1/s) servers inf"""
    assert read_labels(spn.parse(start + impatient))["queue"] == "mean 0.5 0.1 waiting"
    batch = "timed serve : 2 * queue -> ~ exp(rate = 2/s) servers 1"
    assert read_labels(spn.parse(start + batch))["queue"] == "mean 0.8 0.4 waiting"


@pytest.mark.parametrize(
    ("value", "error", "text"),
    [
        (1.66, 0.03, "≈ 1.7"),
        (1.69, 0.03, "1.7"),
        (1.647, 0.001, "1.65"),
        (1.646, 0.002, "1.6"),
        (1.649, 0.005, "≈ 1.6"),
        (0.998, 0.02, "1.0"),
        (12.4, 0.2, "≈ 12"),
        (231.0, 4, "≈ 230"),
        (0.0003, 0.0002, "< 0.01"),
    ],
)
def test_an_unmarked_label_holds_for_its_whole_interval(value, error, text):
    estimate = Estimate(value=value, error=error, confidence=0.95)
    formatter = Formatter(spn.load("basics/mm1k.spn"), {"tokens": estimate})
    assert formatter.format_span([estimate]) == text


def test_unequal_copies_show_their_range():
    """M/M/1/30 at load 0.9 has the mean 7.77 and the utilisation 0.896; at load 0.1, 1/9 and 0.1."""
    nodes = {
        node.full: (label, node.heat) for node, label in draw(spn.load(PICTURES / "shards.spn"))
    }
    assert nodes["queue"] == ("mean 0.11 to 7.8 0.011 to 6.9 waiting", 1)
    assert nodes["serve"] == ("1 to 9/s, 10 to 90 % busy", pytest.approx(0.896, abs=1e-3))


def test_both_kinds_of_pool_show_their_utilisation():
    """4 agents take 20 calls per hour of 9 minutes, and 2 experts take 5 of 15 minutes."""
    model = spn.load(PICTURES / "desk.spn")
    labels = read_labels(model)
    assert (labels["free"], labels["fix"]) == ("75 % in use", "5/h, 62.5 % busy")
    assert list_coloured(model) == {"queue", "free", "backlog", "fix"}


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("path", "expected"),
    [
        # By Little's law: 16 queries per second hold one of 4 connections for 120 ms.
        (PICTURES / "web.spn", {"free_conns": 48, "parsing": 0.4, "rendering": 1.6, "hit": 64}),
        # M/M/1 at load 11/12 and 1/3, and 10 drivers for 10 trips per hour of 40 minutes.
        (PICTURES / "chain.spn", {"to_pick": 11, "to_receive": 0.5, "drive": 66.7}),
        (PICTURES / "llm.spn", {"request": 6, "streamed": 0.06}),
        # 12 / 0.85 builds per hour take 20 minutes on 6 runners.
        (NETS / "ci.spn", {"idle": 78.4, "deploy": 40}),
        # 4 patients per hour take 15 minutes of 2 doctors, whose breaks do not count.
        (NETS / "clinic.spn", {"doctors": 50}),
        # 30 / 0.9 attempts per second take 90 ms on 4 GPUs, which are written as a self-loop.
        (NETS / "inference.spn", {"infer": 75}),
        # 3 patients per hour take 5 and 8 minutes of 2 nurses. Two are waiting at the start.
        (NETS.parent / "open_nets/shared_nurse.spn", {"nurse": 32.5}),
    ],
)
def test_closed_forms(path, expected):
    labels = read_labels(spn.load(path))
    assert not any("?" in label for label in labels.values())
    for name, value in expected.items():
        *_, last = VALUE.finditer(
            re.sub(" in use.*|(?<=\\d) [≈< ]*[\\d.]+ waiting", "", labels[name])
        )
        assert float(last[3]) == pytest.approx(value, abs=10.0 ** -len(last[3].partition(".")[2]))


@pytest.mark.heavy
@pytest.mark.parametrize("options", [{}, {"precision": 0.05}])
def test_a_queue_near_zero_does_not_prolong_the_run(options, monkeypatch):
    results = []
    compute = overlay.compute_labels
    monkeypatch.setattr(
        overlay, "compute_labels", lambda *x: results.append(compute(*x)) or results[0]
    )
    diagram = spn.draw(PICTURES / "web.spn", results=partial(SOLVE, **options)).diagram
    assert diagram.nodes[0].notes == ("mean < 0.01",) and "?" not in diagram.legend.marks
    assert results[0].details["firings"] <= 20_000_000


@pytest.mark.as_written
def test_a_box_names_its_busiest_server_and_has_no_throughput_if_it_loses_parts():
    """8 parts per hour, without the capacities that would block some."""
    text = re.sub(r" capacity \d+", "", (NETS / "line.spn").read_text())
    labels = read_labels(spn.parse(text))
    assert re.fullmatch(r"8(\.0+)?/h, weld 6(7|6\.7) % busy", labels["welder"])
    assert re.fullmatch(r"40(\.0)? % busy", labels["booth"])
    assert re.fullmatch(r"8(\.0+)?/h, 53(\.3)? % in use (7|6\.6?7) % down", labels["saw"])


def test_a_machine_that_waits_for_a_crew_shows_its_downtime():
    """With a crew for each machine, the welder works for 1 h and is repaired for 1 h."""
    text = (NETS / "shared_crew.spn").read_text().replace("crew = 1", "crew = 3")
    nodes = {node.full: (label, node.heat) for node, label in draw(spn.parse(text))}
    assert re.search(r"% busy 50(\.0)? % down", nodes["welder"][0])
    assert nodes["welder"][1] > max(nodes["saw"][1], nodes["painter"][1])
    assert nodes["painted"][1] is None  # It only collects batches of four.


def test_a_place_before_a_full_one_is_a_queue():
    model = spn.parse("""place waiting capacity 30, serving capacity 2
    timed arrive : -> waiting ~ exp(rate = 1.6/s)
    immediate admit : waiting -> serving
    timed serve : serving -> ~ exp(mean = 1 s) servers inf""")
    assert list_coloured(model) == {"waiting"}


def test_a_short_run_is_marked_and_explained():
    solve = partial(SOLVE, max_firings=30_000)
    drawing = spn.draw(PICTURES / "chain.spn", results=solve)
    labels = {node.full: node.notes[-1] for node in drawing.diagram.nodes}
    assert labels["to_pick"] == "mean unknown" or labels["to_pick"].endswith("(?)")
    assert "(?) not converged" in drawing.svg()


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("copies", "subject"),
    [(2, "queue[2] grows"), (3, "queue[2] and queue[3] grow"), (4, "some grow")],
)
def test_overloaded_copies_are_not_averaged_away(copies, subject):
    model = spn.parse(f"""place queue[k in 1..{copies}]
    timed arrive[k in 1..{copies}] : -> queue[k] ~ exp(rate = k * 7/s)
    timed serve[k in 1..{copies}] : queue[k] -> ~ det(0.1 s) servers 1""")
    labels = read_labels(model)
    assert labels["queue"] == f"{subject} without bound"
    assert "70 to 100 % busy" in labels["serve"]


def test_a_net_that_ends_has_no_throughputs():
    model = spn.load("basics/countdown.spn")
    assert read_labels(model) == {"left": "", "gone": "ends with 10", "tick": ""}
    assert not list_coloured(model)


@pytest.mark.parametrize(
    ("file", "scales"),
    [
        (NETS / "nightly_job.spn", []),
        ("basics/alternating_renewal.spn", ["throughput"]),
        ("basics/mm1k.spn", ["mean queue", "utilisation", "throughput"]),
    ],
)
def test_the_legend_has_only_the_scales_in_use(file, scales):
    svg = spn.draw(file, results=SOLVE).svg()
    assert re.findall(r">(mean queue|utilisation|throughput)<", svg) == scales


@pytest.mark.parametrize(
    "condition", [", ?up -> ~ {}", ", !off -> ~ {}", ", up -> up ~ {}", " -> ~ {} when #up > 0"]
)
def test_the_halo_of_a_server_counts_its_downtime(condition):
    """The server is off for 1 hour in 5, and 6 parts per hour take 3 minutes each."""
    model = spn.parse(f"""place queue, up = 1, off
    timed arrive : -> queue ~ exp(rate = 6/h)
    timed serve : queue{condition.format("exp(mean = 3 min) servers 1")}
    timed fail : up -> off ~ exp(mean = 4 h)
    timed repair : off -> up ~ exp(mean = 1 h)""")
    (serve,) = (node for node, _ in draw(model) if node.full == "serve")
    assert serve.notes[-2:] == ("6/h, 30 % busy", "20 % down")
    assert serve.heat == pytest.approx(0.5, rel=1e-3)


def test_the_bottleneck_is_darkest_although_another_machine_is_busier():
    """The mill takes 4.5 minutes per part against 5, but is repaired for 1 hour after 3 of work."""
    heats = {node.full: node.heat for node, _ in draw(spn.load(NETS / "machines.spn"))}
    assert heats["mill"] / heats["paint"] == pytest.approx(4.5 / 5 * 4 / 3)
    assert heats["saw"] / heats["paint"] == pytest.approx(4 / 5)


def test_a_resource_that_serves_whole_batches_is_a_pool():
    """A write of 4 ms finds no record waiting with a probability of about exp(-8)."""
    heats = {node.full: node.heat for node, _ in draw(spn.load(NETS / "group_commit.spn"))}
    assert (heats["disk"], heats["fsync"]) == pytest.approx((1, 1), abs=0.01)


@pytest.mark.parametrize("options", [{"unfold": True}, {"values": True}])
def test_the_copies_of_a_delay_have_one_form(options):
    nodes = spn.draw(NETS / "farm.spn", **options).diagram.nodes
    text = " ".join(" ".join(x.caption + x.notes) for x in nodes if x.full.startswith("serve"))
    assert "exp 40 ms" in text and "exp 100 ms" in text and "/s" not in text


def test_a_counter_is_no_queue_and_does_not_prevent_an_exact_solution():
    model = spn.parse("""place queue capacity 2, served
    timed arrive : -> queue ~ exp(rate = 1/s)
    timed serve : queue -> served ~ exp(rate = 2/s) servers 1""")
    labels = read_labels(model)
    assert (labels["queue"], labels["served"]) == ("mean 0.571 0.143 waiting", "keeps counting")


@pytest.mark.parametrize(
    ("file", "expected"),
    [
        ("basics/machine_repairman.spn", {"down", "repair"}),
        ("basics/closed_network.spn", {"q1", "q2", "q3", "s1", "s2", "s3"}),
        ("basics/on_off_arrivals.spn", {"queue", "serve"}),
        ("basics/resource_pool.spn", {"waiting", "connections"}),
        ("basics/alternating_renewal.spn", set()),
        (NETS / "raid.spn", {"failed", "spares", "rebuilding", "rebuild"}),
    ],
)
def test_only_queues_and_resources_are_coloured(file, expected):
    assert list_coloured(spn.load(file)) == expected


@pytest.mark.parametrize(
    ("file", "values"), [("sgd/async_ps.spn", {}), ("sgd/gossip.spn", {"neighbours": "adjacent"})]
)
def test_equal_workers_share_their_measures(file, values):
    counts = []

    def solve(model):
        counts.append(len(model.measures))
        return SOLVE(model, max_firings=100_000)

    for workers in (4, 12):
        nodes = spn.draw(spn.load(file, workers=workers, **values), results=solve).diagram.nodes
        assert not any(" to " in note for node in nodes for note in node.notes)
    assert counts[0] == counts[1]


def test_a_ring_with_one_slow_station_has_a_range():
    """One token spends 1, 1 and 2 seconds at the three stations."""
    model = spn.parse("""place at[k in 1..3] = k == 1
    timed move[k in 1..3] : at[k] -> at[k mod 3 + 1] ~ exp(mean = if(k == 3, 2 s, 1 s))""")
    assert read_labels(model)["at"] == "mean 0.25 to 0.5"


def test_the_route_labels_the_arcs_that_discard():
    diagram = spn.draw("sgd/backup_workers.spn", route=True).diagram
    (line,) = (x for x in diagram.lines if "discard" in x.label)
    assert (diagram.nodes[line.transition].label, line.kind) == ("cancel", ArcKind.FLUSH)
    assert not any("discard" in x.label for x in spn.draw("sgd/ssp.spn", route=True).diagram.lines)
