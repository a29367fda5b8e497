"""The ways in which a cell can state a number, a duration or a point in time."""

import re
from collections import Counter
from collections.abc import Iterable
from enum import Enum, auto
from functools import lru_cache
from itertools import islice

from spn.traces.labels import CELL_UNITS

# Besides these, a spreadsheet writes errors such as #DIV/0!, and Slurm writes Unknown.
_MISSING = "|NA|N/A|#N/A|[N/A]|n/a|null|NULL|None|NaN|nan|NaT|<NA>|-|--|–|—|Unknown|#DIV/0!|#VALUE!"
MISSING = frozenset(_MISSING.split("|"))
_EXAMINED_CELLS = 100

SPACES = "'’ \u00a0\u202f\u2009"  # between groups of digits
DIGITS = rf"(?:\d(?:[\d.,]|[{SPACES}](?=\d{{3}}(?!\d)))*|[.,]\d+)(?:[eE][+-]?\d+)?"
NUMBER = re.compile(
    r"[-+−]?(?:\d*[.,]?\d+|"
    # Groups of two digits are Indian.
    rf"\d{{1,3}}([.,{SPACES}])(?:\d{{2,3}}\1)*\d{{3}}(?:(?!\1)[.,]\d*)?)(?:[eE][+-]?\d+)?"
)
_UNIT = "|".join(sorted(CELL_UNITS, key=len, reverse=True))
AMOUNT = re.compile(rf"(?i)({DIGITS})\s*({_UNIT})(?![a-z])\.?")
_AMOUNTS = re.compile(rf"(?i)-?(?:{DIGITS}\s*(?:{_UNIT})(?![a-z])\.?[\s,]*)++")
LOWER_BOUND = re.compile(r"(?:>=?|≥)\s*(\d.*)")
# Years and months have no fixed length.
ISO_DURATION = re.compile(
    r"(?i)-?P(?=T?\d)(?:0Y)?(?:0M)?(?:\d+W)?(?:\d+D)?(?:T(?:\d+(?:[.,]\d+)?[HMS])+)?"
)
# Days precede the time as in Slurm's 1-02:03:04, .NET's 1.02:03:04 or Python's 1 day, 2:03:04.
CLOCK = re.compile(
    r"(?i)(?P<sign>-)?(?:(?P<days>\d+)(?:-|\.|\s*d(?:ays?)?,?\s*\+?|:(?=.*:.*:)))?"
    r"(?P<first>\d+):(?P<second>[0-5]\d)(?::(?P<third>[0-5]\d))?(?P<fraction>[.,]\d+)?"
    r"(?:\s*(?P<half>[ap])\.?m\.?)?"
)
# H and M are those of the offset.
_TIME_OF_DAY = re.compile(
    r"(?i)(?:T|:|,?\s+(?:(?:at|@|-)\s+)?)(?P<h>\d\d?)(?::|(?<=\dT\d\d))(?P<m>\d\d)"
    r"(?::?(?P<s>\d\d)(?:[.,](?P<fraction>\d{1,9})\d*)?)?(?:\s*(?P<half>[ap])\.?m\.?)?\s*"
    r"(?P<zone>(?-i:[A-Z]{1,5}))?\s*(?:(?P<sign>[+-])(?P<H>\d\d?):?(?P<M>\d\d)?)?(?: (?-i:[A-Z]{3,5}))?"
)
MONTHS = "jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec"
_MONTH = f"(?:{MONTHS})[a-z]*"
_DAY = r"\d\d?(?:st|nd|rd|th)?"
_DATE = re.compile(
    r"(?i)\d{8}|\d{4}([-/.]) ?\d\d?\1 ?\d\d?|\d\d?([-/.]) ?\d\d?\2 ?(?:\d{4}|\d\d?)|"
    rf"(?:{_DAY}\W*{_MONTH}\W*|{_MONTH}\W+{_DAY}\W+)(?:\d\d){{1,2}}"
)
_WEEKDAY = re.compile(r"(?i)^(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*\W+")


class Content(Enum):
    """What a cell, or most cells of a column, state."""

    TEXT = auto()
    NUMBER = auto()
    DURATION = auto()  # with its unit
    CLOCK = auto()  # such as 09:01:14, which is a duration or a time of day
    DATE = auto()  # with or without a time of day


def is_number(text: str) -> bool:
    """Check whether a cell is a number in Python's notation."""
    try:
        float(text)
    except ValueError:
        return False
    return True


def split_timestamp(text: str) -> tuple[str, re.Match[str] | None]:
    """Return the date in a cell without its weekday, and the time of day if there is one."""
    time = _TIME_OF_DAY.search(text)
    date = f"{text[: time.start()]} {text[time.end() :]}" if time else text
    return _WEEKDAY.sub("", date.strip()), time


@lru_cache(maxsize=4096)  # The first rows are examined for each format and separator.
def classify(text: str) -> Content:
    """Return what one cell states."""
    if is_number(text) or NUMBER.fullmatch(text):
        return Content.NUMBER
    if len(text) > 60:
        return Content.TEXT
    if clock := CLOCK.fullmatch(text):
        return Content.DURATION if clock["days"] else Content.CLOCK
    if _AMOUNTS.fullmatch(text) or (ISO_DURATION.fullmatch(text) and text[-1].isalpha()):
        return Content.DURATION
    return Content.DATE if _DATE.fullmatch(split_timestamp(text)[0]) else Content.TEXT


def is_value(text: str) -> bool:
    """Check whether a cell states a number, a duration or a point in time."""
    return classify(text) is not Content.TEXT


def classify_column(texts: Iterable[str]) -> Content:
    """Return what the first cells of a column state."""
    present = (text for text in texts if text not in MISSING)
    counts = Counter(map(classify, islice(present, _EXAMINED_CELLS)))
    if counts.pop(Content.TEXT, 0) > counts.total() or not counts:
        return Content.TEXT
    if counts[Content.DURATION] and not counts[Content.DATE]:  # beside cells such as 0 or 08:53:20
        return Content.DURATION
    return max(counts, key=counts.__getitem__)
