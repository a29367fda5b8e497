"""Event logs: differences of timestamps, times between arrivals, and the rate by hour."""

from datetime import UTC, datetime, timedelta, timezone

import numpy as np
import pandas as pd
import pytest

import spn
from spn.traces.arrivals import HOUR, describe_quiet_days, find_hourly_rates
from tests.traces.tables.test_saved_forms import SECONDS, read

GAPS = np.random.default_rng(4).integers(0, 200_000, 40)
OPENED = [datetime(2026, 3, 8, 23) + timedelta(seconds=int(s)) for s in np.cumsum(GAPS)]
CLOSED = [t + timedelta(seconds=int(s)) for t, s in zip(OPENED, SECONDS, strict=True)]
ORDER = np.random.default_rng(5).permutation(40)


def in_zone(moment):
    zone = timezone(timedelta(hours=1 + moment.day % 2))
    return moment.replace(tzinfo=UTC).astimezone(zone)


FORMATS = {
    "ISO": datetime.isoformat,
    "UTC": "{:%Y-%m-%d %H:%M:%S} UTC".format,
    "offsets": lambda t: in_zone(t).isoformat(),
    "compact": "{:%Y%m%dT%H%M%SZ}".format,
    "American": lambda t: f"{t.month}/{t.day}/{t:%y %I:%M:%S %p}",
    "British": "{:%d/%m/%Y %H:%M:%S}".format,
    "German": "{:%d.%m.%Y, %H:%M:%S}".format,
    "Japanese": "{:%Y/%m/%d %H:%M:%S}".format,
    "Jira": "{:%d/%b/%y %I:%M:%S %p}".format,
    "Apache": lambda t: f"{in_zone(t):%d/%b/%Y:%H:%M:%S %z}",
    "mail": lambda t: f"{in_zone(t):%a, %d %b %Y %H:%M:%S %z}",
    "Kibana": "{:%b %d, %Y @ %H:%M:%S.000}".format,
    "date(1)": "{:%a %b %d %H:%M:%S CET %Y}".format,
    "Unix": lambda t: f"{t.replace(tzinfo=UTC).timestamp():.0f}",
    "Unix in ms": lambda t: f"{t.replace(tzinfo=UTC).timestamp():.0f}000",
}


def tickets(write=datetime.isoformat):
    rows = (f'T{i},A{i % 4},"{write(OPENED[i])}","{write(CLOSED[i])}"' for i in ORDER)
    return "\n".join(["Ticket,Agent,Opened,Closed", *rows])


@pytest.mark.parametrize("name", FORMATS)
def test_formats_of_timestamps(tmp_path, name):
    text = tickets(FORMATS[name])
    assert read(tmp_path, text, column="Closed - Opened")[0].tolist() in (
        SECONDS[ORDER].tolist(),
        SECONDS.tolist(),  # Numbers are sorted by their start.
    )
    assert read(tmp_path, text, column="opened")[0].tolist() == GAPS[1:].tolist()
    with pytest.raises(spn.DataError, match="Closed - Opened"):
        read(tmp_path, text)


@pytest.mark.parametrize(
    ("where", "rows"),
    [
        ("Agent=A1", range(1, 40, 4)),
        ("agent = a1|A3", range(1, 40, 2)),
        ("Agent!=A0 and Agent!=A2", range(1, 40, 2)),
        (f"Opened>={OPENED[20]} and Agent=A0", range(20, 40, 4)),
    ],
)
def test_selected_rows(tmp_path, where, rows):
    values, _ = read(tmp_path, tickets(), column="Closed-Opened", where=where)
    assert sorted(values) == sorted(SECONDS[rows])


@pytest.mark.parametrize(
    ("text", "options", "expected"),
    [
        ("team,wait_s\nR and D,1\nR,2\n", {"where": "team=R and D"}, [1]),
        ("Name,wait_s\ntrain,1\nbash,2\ntrain,3\n", {"column": "wait"}, [1, 2, 3]),
        ("op,wait_s\nforward,1\nbackward,2\n", {"column": "wait"}, [3]),
        ("level,wait_s\n1.0,1\n2,2\n", {"where": "level=1"}, [1]),
        ("wait_s\n1\n90\n20\n", {"where": "wait_s<1 min"}, [1, 20]),
        ("size,wait_s\n9,1\n10,2\n,3\n", {"where": "size>9"}, [2]),
        ("Start,End\n23:58:00,00:03:00\n9:05 AM,1:05 PM\n", {}, [300, 14400]),
        ("Start,End\n19:00:00,07:30:00\n", {}, [45000]),
        ("JobID|Elapsed\n5|0:01:00\n5.batch|0:01:00\n6_1|0:02:00\n", {}, [60, 120]),
        ("spent\n1w 2d 7h\n2d\n", {"day": "8h"}, [63 * 3600, 16 * 3600]),
        ("spent\n1w 2d 7h\n", {"day": "24h"}, [223 * 3600]),
        ("effort_days\n2\n", {"day": "7.5h"}, [15 * 3600]),
        ("spent\n2d 7h\n1d 15h\n", {}, [55 * 3600, 39 * 3600]),
        ("a,b\n5-Mar-72,5-Mar-10\n", {"column": "b - a"}, [13879 * 86400]),
        ("a,b\n13.03.26,15.03.26\n", {"column": "b - a"}, [2 * 86400]),
        ("a,b\n5.3.72,5.3.10\n", {"column": "b - a"}, [13879 * 86400]),
        ("a,b\n1/2/2026 12:00\u202fAM,1/2/2026 12:01\u202fPM\n", {"column": "b - a"}, [43260]),
        ("a,b\n2024-02-28,2024-03-01\n", {"column": "b - a"}, [2 * 86400]),
        ("Start,End\n9:05,9:07\n", {}, [120]),
        ("in,out\n03/04/2026 09:00,03/04/2026 09:02\n", {"column": "out - in"}, [120]),
        ("when\n01/02/2026\n02/02/2026\n", {"dates": "dmy"}, [86400]),
        ("when\n01/02/2026\n02/02/2026\n", {"dates": "mdy"}, [31 * 86400]),
        ("Arrival time\n9:05\n9:07\n9:07\n", {}, [120, 0]),
        ("Date,Time\n2026-03-02,9:00\n2026-03-01,9:30\n", {"column": "diff(Time)"}, [84600]),
        ("arrival_s\n1\n3\n7\n8\n", {"column": "diff(arrival_s)"}, [2, 4, 1]),
        ("t_s\n7\n1\n3\n", {"column": "diff(t_s)"}, [2, 4]),
        ("elapsed_s\n1\n3\n7\n8\n", {"column": "each(elapsed_s)"}, [1, 3, 7, 8]),
        ("step,time\n" + "".join(f"{10 * k},2026-03-01 09:00:{5 * k:02}\n" for k in range(5)), {}, [0.5] * 4),
    ],
)  # fmt: skip
def test_small_logs(tmp_path, text, options, expected):
    assert read(tmp_path, text, **options)[0].tolist() == expected


@pytest.mark.parametrize(
    ("text", "options", "message"),
    [
        ("when\n01/02/2026\n02/02/2026\n", {}, r"month/day/year\n.*--dates dmy or --dates mdy"),
        ("when\n13/02/2026\n02/13/2026\n", {}, "line 3: '02/13/2026' .* not a date in the order"),
        ("when\n2026-03-01 09:00 EST\n2026-03-09 09:00 EDT\n", {}, "another time zone"),
        ("when\n2026-03-01\n9999-12-31\n", {}, "line 3: .* not between the years"),
        ("Arrival\n9:05\n16:07\n9:07\n9:30\n", {}, "line 4: 9:07 is out of order"),
        ("arrival_s\n7\n1\n3\n", {}, r"diff\(arrival_s\)"),
        ("t_s\n1\n3\n7\n8\n", {"column": "t"}, r"diff\(t_s\).*each\(t_s\)"),
        (tickets(), {"column": "Opened - Closed"}, "give --column 'Closed - Opened'"),
        (tickets(), {"column": "Closd - Opened"}, "did you mean Closed"),
        (tickets(), {"column": "Opened", "where": "Agent=A9"}, "no row .* Agent=A9\n.* has A"),
        ("a,b\n0001-01-01,2026-02-01\n", {"column": "b - a"}, "not between the years"),
        ("a,b\n24/01/13,25/02/13\n", {"column": "b - a"}, "--dates dmy or --dates ymd"),
        ("spent\n2h\n3d 5h\n", {}, r"line 3: '3d 5h' .*\n.*--day 8h or --day 24h"),
        ("spent\n3d 5h\n", {"day": "8"}, "day must be"),
        ("a,b\n5-Mar-65,5-Mar-10\n", {"column": "b - a"}, "either century"),
        ("a,b\n2026-02-28,2026-02-29\n", {"column": "b - a"}, "'2026-02-29' .* not a date"),
        ("a,b\n2026-02-01,2026-02-01 10:61\n", {"column": "b - a"}, "not a date"),
        (tickets(), {"where": "Agent"}, "not a condition"),
        (tickets(), {"where": "Agent>3"}, "cannot be compared"),
        (tickets(), {"dates": "us"}, "dates must be"),
    ],
)
def test_errors(tmp_path, text, options, message):
    with pytest.raises(spn.DataError, match=message):
        read(tmp_path, text, **options)


def test_open_tickets_are_reported(tmp_path):
    values, warnings = read(
        tmp_path, tickets() + "\nT40,A0,2026-05-01,\n", column="Closed - Opened", censored=0
    )
    assert (len(values), ["line 42" in warning for warning in warnings]) == (40, [True])


def test_data_frames_of_timestamps():
    frame = pd.DataFrame({"Opened": OPENED, "Closed": CLOSED}).iloc[ORDER]
    assert spn.fit(frame, "exp", column="Closed - Opened").mean == pytest.approx(SECONDS.mean())
    for data, options in (
        (frame, {"name": "Opened"}),
        (frame.Opened, {}),
        (pd.Index(frame.Opened), {}),
        (frame.Opened.sort_values().diff(), {}),
    ):
        assert spn.fit(data, "exp", **options).mean == pytest.approx(GAPS[1:].mean())


def draw_arrivals(rng, rates, days):
    """Return the hours at which a Poisson process with these hourly rates has its arrivals."""
    hours = np.array([24 * day + hour for day in days for hour in range(24)])
    hours = np.repeat(hours, rng.poisson(np.tile(rates, len(days))))
    return np.sort(hours + rng.random(len(hours)))


@pytest.mark.parametrize("shape", [0.1, 1, 4])
@pytest.mark.parametrize(("n", "hours"), [(100, 8), (100, 2000), (2000, 50), (5000, 500)])
def test_constant_rate_raises_no_alarm(shape, n, hours):
    """At a level of 0.001, more than 2 alarms in 200 samples have a probability of 0.0011."""
    rng = np.random.default_rng(1)
    samples = (7.3 + np.cumsum(rng.gamma(shape, hours / n / shape, n)) for _ in range(200))
    arrivals = [(x * HOUR).astype(np.int64) for x in samples]
    assert sum(bool(find_hourly_rates(x)) for x in arrivals) <= 2
    assert sum(bool(describe_quiet_days(x)) for x in arrivals) <= 2


@pytest.mark.parametrize("rates", [[20] * 24, [0] * 8 + [30] * 8 + [0] * 8])
def test_quiet_days_do_not_dilute_the_busy_ones(tmp_path, rates):
    """The mean of about 4,800 Poisson arrivals is within 5 % with a probability of 0.999."""
    rng = np.random.default_rng(3)
    weekdays, weekends = ([d for d in range(28) if (d % 7 < 5) == busy] for busy in (True, False))
    hours = [
        *draw_arrivals(rng, rates, weekdays),
        *draw_arrivals(rng, np.array(rates) / 20, weekends),
    ]
    start = datetime(2026, 3, 2)
    fit = spn.fit(pd.Series([start + timedelta(hours=hour) for hour in hours]), "exp", samples=0)
    (warning,) = (w for w in fit.warnings if "on a busy day" in w)
    assert float(warning.split()[3]) == pytest.approx(sum(rates), rel=0.05)
    assert sum(fit.hourly_rates.values()) == pytest.approx(sum(rates) * (0 in rates), rel=0.05)


def test_schedule_reproduces_the_arrivals(tmp_path):
    rates = np.array([0] * 8 + [20, 60, 60, 40, 20, 30, 40, 20] + [0] * 8)
    weekdays = [day for day in range(28) if day % 7 < 5]
    hours = draw_arrivals(np.random.default_rng(2), rates, weekdays)
    start = datetime(2026, 3, 2, tzinfo=timezone(timedelta(hours=-5)))
    lines = [(start + timedelta(hours=hour)).isoformat() for hour in hours]
    (path := tmp_path / "calls.csv").write_text("\n".join(["Opened", *lines]))
    fit = spn.fit(path, "exp", samples=0)
    assert any("understates the queues" in warning for warning in fit.warnings)
    # Each count is Poisson, and all 24 are within four standard errors with probability 0.999.
    errors = np.array([*fit.hourly_rates.values()]) - rates
    assert (np.abs(errors) <= 4 * np.sqrt(rates / len(weekdays))).all()

    service = (
        "timed leave : waiting -> ~ exp(mean = 1 min) servers inf  measure x = throughput(leave)"
    )
    result = spn.solve(spn.parse(f"{fit.schedule()}\n{service}"))
    assert result["x"] * 86400 == pytest.approx(len(hours) / len(weekdays), rel=0.01)
    assert fit.schedule() in repr(fit)
