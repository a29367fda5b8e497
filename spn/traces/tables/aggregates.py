"""Tables in which each row sums up many durations, as in the reports of Locust and JMeter."""

import re
from collections.abc import Sequence

from spn.core.formatting import list_first
from spn.traces.errors import make_meaning_error
from spn.traces.labels import split_words
from spn.traces.tables.columns import Column
from spn.traces.tables.roles import Sample

_STATISTIC = re.compile(
    r"\b(mean|average|avg|med|median|min|minimum|max|maximum|p ?\d\d+|\d[\d ]* pct( line)?)\b"
)
_SIZE = re.compile(r"(.* )?(count|samples|calls|instances|requests)|n")
_MIN_STATISTICS = 3  # Two may be the limits of a histogram's buckets.


def refuse_statistics(sample: Sample, columns: Sequence[Column]) -> None:
    """Raise DataError (E0806) if each of the columns is one of several statistics beside a count.

    Averages vary less than the durations behind them, and weigh rare and frequent requests alike.
    Beside step numbers, the statistics are those of the ranks, and do describe one step.
    """
    words = {c: " ".join(split_words(c.base.replace("%", " pct "))) for c in sample.header}
    subjects = {c: _STATISTIC.sub("", w).split() for c, w in words.items() if _STATISTIC.search(w)}
    size = next((c for c in sample.header if _SIZE.fullmatch(words[c])), None)
    if not (size and columns and subjects.keys() >= set(columns)) or sample.counters:
        return
    peers = [c.text for c, subject in subjects.items() if subject == subjects[columns[0]]]
    if len(peers) >= _MIN_STATISTICS:
        raise make_meaning_error(
            f"{sample.sheet.path} holds statistics, not single durations: each row has "
            f"{size.text} and {list_first(peers, 3)}",
            help="export one row for each request, or write a distribution with the reported mean "
            "in the model, such as exp(mean = 120 ms); --column fits the statistic itself",
        )
