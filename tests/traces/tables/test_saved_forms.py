"""A table as it was saved gives the result of a clean one, or an error that names the cause.

Each table is written from the same durations, so the right values are known by construction.
"""

from datetime import timedelta

import numpy as np
import pandas as pd
import pytest

import spn
from spn.traces import read_rows
from spn.traces.fitting import durations

SECONDS = np.random.default_rng(3).integers(20, 3000, 40)
CLOCKS = [str(timedelta(seconds=int(s))).zfill(8) for s in SECONDS]


def table(header, row, footer=""):
    rows = (row.format(i=i, s=s, c=CLOCKS[i], ms=1000 * s, t=s / 10) for i, s in enumerate(SECONDS))
    return "\n".join([header, *rows]) + "\n" + footer


def read(tmp_path, text, **options):
    (path := tmp_path / "t.csv").write_text(text, encoding="utf-8")
    trace = spn.read_trace(path, **options)
    return durations(trace)[0], trace.warnings()


SAME = {
    "title": table("Call report,\nExported 13 March,\n,\nid,talk_s", "{i},{s}"),
    "title with commas": table("Calls, all agents, March 13, 2026\n\nid;talk_s", "{i};{s}"),
    "title of one column": table("Talk time report\ntalk_s", "{s}"),
    "facts above": table("Report,Latency\nRows,40\nFrom,2026-03-01\n\nid,talk_s", "{i},{s}"),
    "margin": table(",Calls,\n,,\n,id,talk_s", ",{i},{s}"),
    "row of units": table("id,talk\n,s", "{i},{s}"),
    "units in brackets": table("id;Talk;Size\n[-];[ms];[MB]", "{i};{ms};3"),
    "capitals": table("ID,TALK_TIME_S", "{i},{s}"),
    "unit in words": table("id,Talk time in seconds", "{i},{s}"),
    "leading unit": table("id,Seconds to answer", "{i},{s}"),
    "unit after a slash": table("id,time / s", "{i},{s}"),
    "heading over two lines": table('id,"Talk\n(s)"', "{i},{s}"),
    "note over two lines": table("id,note,talk_s", '{i},"a, ""b""\n# c\n\nd",{s}'),
    "inches": table("id,note,talk_s", '{i},5" disk,{s}'),
    "tabs": table("id\tnote\ttalk_s", "{i}\ta, b; c\t{s}"),
    "lists in cells": table("id,tags,talk_s", "{i},a;b|c,{s}"),
    "pipes": table("JobID|Elapsed|State|", "{i}|{c}|COMPLETED|"),
    "Markdown": table("Results:\n\n| id | **talk (s)** |\n|:--|--:|", "| {i} | `{s}` |"),
    "Markdown without borders": table("```\nid | talk_s\n--- | ---", "{i} | {s}", "```\n"),
    "MySQL": table("+--+--+\n| id | talk_s |\n+--+--+", "| {i} | {s} |", "+--+--+\n"),
    "aligned": table("JobID Submit              Elapsed\n----- ------------------- -------", "{i:5} 2026-03-13 09:00:00 {c}"),
    "empty first cells": table("energy|talk_s|cpus", "{i}|{s}|4").replace("\n7|", "\n|"),
    "psql": table(" id | talk_s | cpus\n----+--------+-----", " {i:2} | {s:6} | 4").replace(" 7 |", "   |"),
    "long cell": table("id,note,talk_s", "{i},x,{s}").replace("\n7,x", '\n7,"' + "at f()\n" * 20_000 + '"'),
    "underlined": table("id note       Elapsed\n-- ----- ------------", "{i:2} a b       {c}").replace("7 a b", "7    "),
    "escaped bar": table("| id | note | talk_s |", r"| {i} | a \| b | {s} |"),
    "other units in the row": table("id,talk,hold,temp\nno.,s,,°C", "{i},{s},3,20"),
    "title in brackets": table("[Report]\nid,talk_s", "{i},{s}"),
    "column of units": table("id,duration,unit", "{i},{ms},ms"),
    "messages of a log": table("level,message,duration_ms", "INFO,step {i} took 1 s,{ms}"),
    "NumPy header": table("# id talk_s", "{i} {s}"),
    "number sign": table("#,talk_s", "{i},{s}"),
    "ticket numbers": table("ticket,talk_s", "#10{i},{s}"),
    "pumps": table("pump,talk_s", "P{i}5,{s}").replace("P05", "P1"),
    "customers": table("name,talk_s", "Customer {i},{s}"),
    "a customer called Max": table("customer,talk_s", "C{i},{s}").replace("C7,", "Max,"),
    "thousands": table("id,talk_ms", '{i},"{ms:,}.0"'),
    "thousands without decimals": table("id,talk_s", '{i},"{s:,}"'),
    "German": table("id;talk_ms", "{i};{ms:,}#0").replace(",", ".").replace("#", ","),
    "French": table("id;talk_ms", "{i};{ms:,}").replace(",", "\u202f"),
    "Swiss": table("id;talk_ms", "{i};{ms:,}.0").replace(",", "'"),
    "clock": table("Call ID,Agent,Talk Time", "{i},A,{c}"),
    "units in cells": table("Time,latency", "2026-03-13 09:00:{i:02},{s} s"),
    "pages": table("Calls\nid,talk_s", "{i},{s}").replace("\n20,", "\nCalls\nid,talk_s\n20,"),
}  # fmt: skip


@pytest.mark.parametrize("name", SAME)
def test_same_durations(tmp_path, name):
    values, warnings = read(tmp_path, SAME[name])
    assert (values.tolist(), warnings) == (SECONDS.tolist(), [])


@pytest.mark.parametrize(
    "footer",
    [
        f"Total,{SECONDS.sum()}",
        "Mean,12\nMax,99",
        "Exported by Ann,",
        f"Gesamt,{SECONDS.sum()}",
        ",12",
        "Average talk time,12",
        "(40 rows)",
    ],
)
@pytest.mark.parametrize("label", ["{i}", "T{i}"])
def test_rows_below_the_data_are_reported(tmp_path, footer, label):
    values, warnings = read(tmp_path, table("ticket,talk_s", label + ",{s}", footer))
    assert values.tolist() == SECONDS.tolist()
    assert ["line 42" in warning for warning in warnings] == [True]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
def test_encodings(tmp_path, encoding):
    (path := tmp_path / "t.csv").write_text("Größe ×2;Dauer (µs)\r\na;1,5\r\n", encoding=encoding)
    assert spn.read_trace(path).duration_ns.tolist() == [1500]


@pytest.mark.parametrize(
    ("cell", "seconds"),
    [
        ("594 ms", 0.594),
        ("1,5 h", 5400),
        ("1,234.5 ms", 1.2345),
        ("250µs", 250e-6),
        ("1m30.5s", 90.5),
        ("2 hours, 5 minutes", 7500),
        ("1d2h", 93600),
        ("00:03:59", 239),
        ("00:03:59,25", 239.25),
        ("27:00:00", 97200),
        ("03:59.5", 239.5),
        ("1-02:03:04", 93784),
        ("1-02:03", 93780),
        ("1.02:03:04", 93784),
        ("1:02:03:04", 93784),
        ("1 day, 2:03:04", 93784),
        ("1 days 02:03:04.500000", 93784.5),
        ("PT3M59S", 239),
        ("P1DT2H0.5S", 93600.5),
        ("0", 0),
    ],
)
def test_cells(tmp_path, cell, seconds):
    values, _ = read(tmp_path, f'id,talk\n1,"{cell}"\n2,2 s\n')
    assert values.tolist() == [seconds, 2]


@pytest.mark.parametrize(
    ("text", "options", "expected"),
    [
        ("talk\n3:59\n", {"unit": "min"}, [239]),
        ("talk\n3:59\n", {"unit": "s"}, [239]),
        ("talk\n3:59\n", {"unit": "h"}, [14340]),
        ("talk (mm:ss)\n3:59\n", {}, [239]),
        ("step,talk [h:mm]\n1,3:59\n", {}, [14340]),
        ("id,Elapsed\n1,03:59\n2,1:00:00\n", {}, [239, 3600]),
        ("id;ms\n1;1,500\n", {"decimal": "comma"}, [0.0015]),
        ("id;ms\n1;1.500\n", {"decimal": "comma"}, [1.5]),
        ("id;ms;load\n1;1.500;0,5\n", {}, [1.5]),
        ("id,service_min\n1,2\n", {}, [120]),
        ("id,latency_min\n1,2\n", {"unit": "ms"}, [0.002]),
        ("pump,repair_days\nP0,2.5\n", {}, [216000]),
        ("pump,repair_h\nP0,2.5\n", {}, [9000]),
        ("hour,wait\n9,2\n", {"column": "WAIT", "unit": "d"}, [172800]),
        ("id,end-to-end (s)\n9,2\n", {"column": "end-to-end"}, [2]),
    ],
)
def test_what_settles_a_reading(tmp_path, text, options, expected):
    assert read(tmp_path, text, **options)[0].tolist() == expected


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("call,talk\n0,3:59\n", r"'3:59' .* m:ss or h:mm\n.*--unit min"),
        ("id;ms\n1;1.500\n2;2.250\n", r"may mean 1.5000 or 1500\n.*--decimal"),
        ("id\tms\n1\t998\n2\t2.250\n", "may mean 2.2500 or 2250"),
        ("id,talk\n1,2 s\n2,5\n", "names no unit"),
        ("id,talk_s\n1,timeout\n2,5\n3,4\n", "line 2: 'timeout' in column talk_s"),
        ("who,talk_s\na,<1\nb,5\nc,4\nd,4\n", "line 2: '<1' in column talk_s"),
        ("talk\n2 s\nP1M\n3 s\n", "line 3: 'P1M'"),
        ('id,note,talk_s\n1,a,2\n2,"b,3\n3,c,4\n', "line 3: a double quote is not closed"),
        ("id   note   talk_s\n1    a b    2\n2           3\n", "aligned with blanks"),
        ("id note talk_s\n1 a 2\n2 b 3\n3 c d 4\n", "aligned with blanks"),
        ("talk_s\n1\n#REF!\n2\n3\n", "line 3: '#REF!'"),
        pytest.param("a_s," * 20_000 + "\n" + "1," * 20_000, "more than 16,384 columns", id="wide"),
        ("Talk (s),note\n0-60,a\n60-120,b\n", "middle of each bin"),
        ('"","a","b","c","d",2026-03-16,82,77\n' * 3, "no header"),
        ("latency_min,latency_max\n1,2\n", "which column"),
        ("Daily report\nid,calls per day\n1,2\n2,3\n", "is a rate"),
        ("latency_ms,count\n100,700\n200,200\n", "--counts count"),
        ("latency_ms,Anzahl\n100,700\n200,200\n400,3\n", "--counts Anzahl"),
        (table("unit,time_h", "{i},1{i:02}"), r"running clock\n.*each\(time_h\)"),
    ],
)
def test_errors_name_the_cause(tmp_path, text, message):
    with pytest.raises(spn.DataError, match=message):
        read(tmp_path, text)


def test_every_reader_takes_the_same_table_and_arguments(tmp_path):
    text = table("Calls;;\nid;Agent;Talk Time", "{i};A{i};{c}").replace(";A1;", ";B;")
    (path := tmp_path / "calls.csv").write_text(text)
    expected = np.delete(SECONDS, 1).mean()
    arguments = f'"{path.as_posix()}", where = "agent != b"'
    for delay in (f"fit({arguments}, family = exp)", f"empirical({arguments})", "row.`Talk Time`"):
        model = spn.parse(f"dist row = joint({arguments})  timed t : -> ~ {delay}")
        assert model.net.transitions[0].distribution.mean() == pytest.approx(expected)
    frame = pd.read_csv(path, sep=";", skiprows=1)
    typed = frame.assign(**{"Talk Time": pd.to_timedelta(frame["Talk Time"])})
    typed.to_parquet(parquet := tmp_path / "calls.parquet")
    frame.to_json(records := tmp_path / "calls.json", orient="records")
    for data in (path, frame, typed, parquet, records):
        assert spn.fit(data, "exp", where="agent != b").mean == pytest.approx(expected)


def test_table_of_frequencies(tmp_path):
    (path := tmp_path / "counts.csv").write_text(
        "latency_ms,count\n100,700\n200,200\n400,0\n800,100"
    )
    for data in (path, pd.read_csv(path)):
        fit = spn.fit(data, "exp", counts="count")
        assert (fit.n, fit.mean, fit.independence.doubtful) == (1000, pytest.approx(0.19), False)
        assert spn.fit(data, "exp", counts="1").n == 4
        with pytest.raises(spn.DataError, match="--counts count"):
            spn.fit(data, "exp", column="latency_ms")
    assert read_rows(path, counts="count")["latency"].mean() == pytest.approx(0.19e9)
    for count, message in (("0.7", "is not a count"), ("1e12", "more than 20,000,000")):
        with pytest.raises(spn.DataError, match=message):
            read(tmp_path, f"latency_ms,count\n100,{count}\n", counts="count")


def test_censored_column_follows_the_selected_rows(tmp_path):
    text = "start_s,life_s,cut,site\n9,4,yes,a\n5,0,no,a\n1,2,no,a\n3,50,no,b\n7,6,no,a\n"
    (path := tmp_path / "lives.csv").write_text(text)
    for censored in ("cut", "cut=YES", "cut != no"):
        fit = spn.fit(path, "exp", censored=censored, where="site=a", zeros="drop")
        assert (fit.censored, fit.distribution.mean()) == (1, pytest.approx((4 + 2 + 6) / 2))
