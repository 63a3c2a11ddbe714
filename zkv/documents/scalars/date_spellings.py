"""Parses a date that has no given format: a day, a time, a zone and a weekday, in any order and in many spellings.

At each position, the longest matching spelling wins. Among equally long ones, the first in `_SPELLINGS` wins. MongoDB
resolves ambiguity in the same way, so `03/01/2024` is in March, and `03.01.2024` is in January.
"""

import re
from collections.abc import Iterator
from enum import Enum, auto
from functools import cache
from typing import Final

from zkv.documents import limits
from zkv.documents.meter import tick
from zkv.documents.scalars.written_dates import MONTHS, ROMAN_MONTHS, WEEKDAYS, WrittenDate, unreadable, unsupported


class _Piece(Enum):
    DAY = auto()
    TIME = auto()
    DAY_AND_TIME = auto()
    TIME_OR_YEAR = auto()  # four digits are a year only after a time
    YEAR = auto()
    ZONE = auto()
    WEEKDAY = auto()
    RELATIVE = auto()  # such as `tomorrow` or `+1 week`
    SECONDS = auto()  # since 1970


_SHORT_MONTH: Final = f"(?i:sept|{'|'.join(month[:3] for month in MONTHS)})"
_MONTH: Final = f"(?i:{'|'.join(MONTHS)})|{_SHORT_MONTH}"
_WEEKDAY: Final = f"(?i:{'|'.join(f'{day}s?|{day[:3]}' for day in WEEKDAYS)}|tues|wednes|thurs?)"
_HOUR: Final = r"2[0-4]|[01]?\d"
_MERIDIAN: Final = r"(?P<p>[AaPp])\.?[Mm]\.?[ \t\0]"
_OFFSET: Final = rf"(?:GMT)?[+-](?:(?:{_HOUR})(?::?[0-5]?\d)?|\d\d[0-5]\d[0-5]\d|\d\d:[0-5]\d:[0-5]\d)"
_UNIT: Final = (
    "(?i:ms|µs|(?:[mµu]sec|millisecond|microsecond|sec|second|min|minute|hour|day|weekday|week|forth?night|month|year)s?"
    f"|{_WEEKDAY})"
)
_ORDINAL: Final = "first|second|third|fourth|fifth|sixth|seventh|eighth?|ninth|tenth|eleventh|twelfth"

# The parts of the spellings. Their groups are those of `WrittenDate.add`, and y for a year that can lack its century,
# D for the day of the year, and p for AM or PM.
_PARTS: Final = {
    "yyyy": r"(?P<Y>\d{4})",
    "yy": r"(?P<y>\d\d)",
    "y": r"(?P<y>\d{1,4})",
    "mm": r"(?P<m>1[0-2]|0\d)",
    "m": r"(?P<m>1[0-2]|0?\d)",
    "month": f"(?P<b>{_MONTH}|{'|'.join(ROMAN_MONTHS)})",
    "mon": f"(?P<b>{_SHORT_MONTH})",
    "dd": r"(?P<d>3[01]|[0-2]\d)",
    "d": r"(?P<d>3[01]|[0-2]?\d)(?:st|nd|rd|th)?",
    "HH": r"(?P<H>2[0-4]|[01]\d)",
    "H": f"(?P<H>{_HOUR})",
    "h": r"(?P<H>1[0-2]|0?[1-9])",
    "MM": r"(?P<M>[0-5]\d)",
    "M": r"(?P<M>[0-5]?\d)",
    "SS": r"(?P<S>60|[0-5]\d)",
    "S": r"(?P<S>60|[0-5]?\d)",
    "fraction": r"(?P<L>\d+)",
    "pm": _MERIDIAN,
    "offset": f"(?P<z>{_OFFSET})",
    "zone": rf"(?P<z>{_OFFSET}|\(?[A-Za-z]{{1,6}}\)?|[A-Z][a-z]+(?:[_/-][A-Za-z]+)+)",
    "-": r"[ \t.-]*",
    ",": r"[ \t,.stndrh]+",  # also the ending of `1st`
    " ": r"[ \t]*",
}
_SPELLINGS: Final = (
    (_Piece.RELATIVE, "(?i:yesterday|now|noon|midnight|today|tomorrow|ago|weekdays?|(?:first|last) day of)"),
    (_Piece.RELATIVE, r"(?i:back|front) (?i:of) <H>(?:< ><pm>)?"),
    (_Piece.RELATIVE, rf"(?i:{_ORDINAL}|next|last|previous|this)[ \t]+{_UNIT}(?:[ \t]+(?i:of))?"),
    (_Piece.SECONDS, r"@-?\d+(?:\.\d{0,6})?"),
    (_Piece.TIME, "<h>(?:[:.]<MM>)?< ><pm>"),
    (_Piece.TIME, "<h>[:.]<M>[:.]<SS>< ><pm>"),
    (_Piece.TIME, "<h>:<MM>:<SS>[:.]<fraction><pm>"),
    (_Piece.TIME, "[Tt]<H>"),
    (_Piece.TIME, r"[Tt]?<H>[:.]<M>(?:[:.]<S>(?:\.<fraction>)?)?"),
    (_Piece.TIME_OR_YEAR, "[Tt]?<HH><MM>"),
    (_Piece.TIME, "[Tt]?<HH><MM><SS>"),
    (_Piece.DAY, "<m>/<d>(?:/<y>)?"),
    (_Piece.DAY, r"(?P<Y>[+-]\d{4,19})-<mm>-<dd>"),
    (_Piece.DAY, "<yyyy>/<mm>/<dd>/"),
    (_Piece.DAY, "<yyyy>/<m>/<d>"),
    (_Piece.DAY, "<yyyy>-<m>"),
    (_Piece.DAY, "<y>-<m>-<d>"),
    (_Piece.DAY, "<d><-><month><-><y>"),
    (_Piece.DAY, r"<d>[.\t-]<m>[.-]<yyyy>"),
    (_Piece.DAY, r"<d>[.\t]<m>\.<yy>"),
    (_Piece.DAY, "<month><-><yyyy>"),
    (_Piece.DAY, "<yyyy><-><month>"),
    (_Piece.DAY, r"<month><-><d>(?:<,><y>?|\0)"),
    (_Piece.DAY, "<d><-><month>"),
    (_Piece.DAY, "<yyyy><mm><dd>"),
    (_Piece.DAY_AND_TIME, r"<yyyy>-<mm>-<dd>T<HH>:<MM>:<SS>\.<fraction><offset>?"),
    (_Piece.DAY_AND_TIME, "<yyyy><mm><dd>[Tt]<H><MM><SS>"),
    (_Piece.DAY_AND_TIME, "<yyyy>:<mm>:<dd> <HH>:<MM>:<SS>"),
    (_Piece.DAY, r"<yyyy>[.-]?(?P<D>00[1-9]|0[1-9]\d|[12]\d\d|3[0-5]\d|36[0-6])"),
    (_Piece.DAY, r"<yyyy>-?W(?P<V>0[1-9]|[1-4]\d|5[0-3])(?:-?(?P<u>[0-7]))?"),
    (_Piece.DAY, "<mon>-<dd>-<y>"),
    (_Piece.DAY, "<y>-<mon>-<dd>"),
    (_Piece.DAY_AND_TIME, r"<d>/<mon>/<yyyy>:<HH>:<MM>:<SS>[ \t]+<offset>"),
    (_Piece.YEAR, "<yyyy>"),
    (_Piece.WEEKDAY, _WEEKDAY),
    (_Piece.DAY, f"(?P<b>{_MONTH})"),
    (_Piece.ZONE, "<zone>"),
    (_Piece.DAY_AND_TIME, "<month><-><d><,><h>[:.]<M>(?:[:.]<SS>)?< ><pm>"),
    (_Piece.DAY_AND_TIME, "<month><-><d><,>[Tt]?<H>[:.]<M>(?:[:.]<S>)?"),
    (_Piece.DAY_AND_TIME, "<month><-><d><,>[Tt]?<H>[:.]<M>[:.]<SS>< ><zone>"),
    (_Piece.RELATIVE, rf"[+-]*< >\d{{1,13}}< >{_UNIT}"),
)
_SEPARATORS: Final = " .,\t\n\0"
_SPACES: Final = " \t\n\v\f\r"
_COMMA_IN_SECONDS: Final = re.compile(r"(:\d\d:\d\d),(\d{1,3}|\d{5,})(?=$|[Z+-]| ?[A-Z+-])")


def read_date(text: str) -> WrittenDate:
    """Parse a date in any known spelling into its parts. Raises DocumentError if it is unreadable or unsupported."""
    if len(text) > limits.DATE_CHARACTERS_MAX:
        raise unsupported(text, f"more than {limits.DATE_CHARACTERS_MAX} characters")
    pieces = list(_pieces(text))
    kinds = {kind for kind, _ in pieces}
    if _Piece.SECONDS in kinds:
        raise unsupported(text, "seconds since 1970; convert a number of milliseconds instead")
    if _Piece.RELATIVE in kinds and any(map(_can_have_year, pieces)):
        raise unsupported(text, "a relative part")
    reader = _Reader(text)
    for kind, found in pieces:
        reader.add(kind, found)
    return reader.date


def _can_have_year(piece: tuple[_Piece, re.Match[str]]) -> bool:
    kind, found = piece
    return kind is _Piece.TIME_OR_YEAR or any(map(found.groupdict().get, "Yy"))


@cache
def _patterns() -> tuple[re.Pattern[str], list[re.Pattern[str]]]:
    """A pattern with one group for each spelling, and the patterns of the spellings with the groups of their parts."""
    texts = [re.sub(r"(?<!\?P)<([^>]+)>", lambda name: f"(?:{_PARTS[name[1]]})", text) for _, text in _SPELLINGS]
    together = "|".join(f"({re.sub(r'[?]P<.>', '?:', text)})" for text in texts)
    return re.compile(together, re.ASCII), [re.compile(text, re.ASCII) for text in texts]


def _pieces(text: str) -> Iterator[tuple[_Piece, re.Match[str]]]:
    together, patterns = _patterns()
    ended = _COMMA_IN_SECONDS.sub(r"\1.\2", text.strip(_SPACES)) + "\0"  # some spellings need a character after them
    start = 0
    while start < len(ended) - 1:
        tick()
        ends = range(len(ended), start, -1) if together.match(ended, start) else ()
        longest = next(filter(None, (together.fullmatch(ended, start, end) for end in ends)), None)
        if longest is not None:
            place = (longest.lastindex or 0) - 1
            found = patterns[place].fullmatch(longest[0])
            assert found is not None
            yield _SPELLINGS[place][0], found
        elif ended[start] not in _SEPARATORS:
            raise unreadable(text, f"Unexpected character {ended[start]!r}")
        start = start + 1 if longest is None else longest.end()


class _Reader:
    """Combines the recognized pieces of a text into a date. A second day, time or zone is an error."""

    def __init__(self, text: str) -> None:
        self.date = WrittenDate(text)
        self._seen: set[_Piece] = set()

    def add(self, kind: _Piece, found: re.Match[str]) -> None:
        parts = {name: part for name, part in found.groupdict().items() if part is not None}
        if kind is _Piece.TIME_OR_YEAR and _Piece.TIME in self._seen:
            parts = {"Y": parts["H"] + parts["M"]}
        elif kind is _Piece.TIME_OR_YEAR:
            kind = _Piece.TIME
        if kind is _Piece.WEEKDAY:
            self._set_weekday(found[0])
        elif kind is _Piece.DAY_AND_TIME:
            self._take_once(_Piece.DAY)
            self._take_once(_Piece.TIME)
        elif kind not in (_Piece.YEAR, _Piece.RELATIVE):
            self._take_once(kind)
        if "V" in self.date.numbers and "Y" in parts:
            self.date.refused = "a week and another year"
        if kind is _Piece.DAY and "b" in parts and found.re.groupindex.keys() - parts.keys() >= {"y"}:
            self.date.numbers.pop("Y", None)  # MongoDB takes no year from before `March 1`
        self.date.add(self._completed(parts))

    def _take_once(self, kind: _Piece) -> None:
        if kind in self._seen:
            raise unreadable(self.date.text, f"it has more than one {kind.name.lower().replace('_', ' ')}")
        self._seen.add(kind)

    def _set_weekday(self, name: str) -> None:
        if _Piece.TIME in self._seen:  # MongoDB forgets the time, and accepts another one
            self._seen.remove(_Piece.TIME)
            self.date.numbers |= {"H": 0, "M": 0, "S": 0}
            self.date.refused = "a weekday after the time"
        self.date.weekday = [day[:3] for day in WEEKDAYS].index(name[:3].lower())

    def _completed(self, parts: dict[str, str]) -> dict[str, str]:
        """Convert the matched groups for `WrittenDate.add`, and return them.

        This adds the century, turns AM or PM into the hour, and fills in an implied day.
        """
        if (year := parts.pop("y", None)) is not None:
            number = int(year)
            parts["Y"] = year if len(year) == 4 or number >= 100 else str(number + (2000 if number < 70 else 1900))
        if (half := parts.pop("p", None)) is not None:
            parts["H"] = str(int(parts["H"]) % 12 + (12 if half in "Pp" else 0))
        if "D" in parts or "V" in parts:
            parts |= {"m": "1", "d": parts.pop("D", "1")}
        elif "Y" in parts and "d" not in parts and parts.keys() & "mb":
            parts["d"] = "1"
        return parts
