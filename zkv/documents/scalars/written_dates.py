"""Collects the parts that a parser has found in the text of a date, and computes the time that they mean.

Parsing has one of three outcomes. Normally it gives a time. If MongoDB cannot read the text either, the error is
`ConversionFailure`, which `onError` catches. If only zkv cannot read it, the error is `NotImplemented`, which
`onError` does not catch, so that no result silently differs from MongoDB's.
"""

import calendar
import datetime
import re
from collections.abc import Mapping
from typing import Final

from zkv.documents.errors import Code, DocumentError
from zkv.documents.scalars.time_zones import last_utc_ms, time_zone, utc_ms

MONTHS: Final = (
    *("January", "February", "March", "April", "May", "June"),
    *("July", "August", "September", "October", "November", "December"),
)
ROMAN_MONTHS: Final = ("I", "II", "III", "IV", "V", "VI", "VII", "VIII", "IX", "X", "XI", "XII")
WEEKDAYS: Final = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")

_MONTH_NUMBERS: Final = {
    name.lower(): number
    for number, (month, roman) in enumerate(zip(MONTHS, ROMAN_MONTHS, strict=True), 1)
    for name in (month, month[:3], roman)
} | {"sept": 9}
_OFFSET: Final = re.compile(
    r"(?:GMT)?([+-])(?:(\d\d?)|(\d\d?):(\d\d?)|(\d\d?)(\d\d)|(\d\d)(\d\d)(\d\d)|(\d\d):(\d\d):(\d\d))", re.ASCII
)
_ZONES_BY_MINUTES: Final = {
    -600: "HST",
    -540: "AKST",
    -480: "AKDT PST",
    -420: "MST PDT",
    -360: "CST MDT",
    -300: "CDT EST",
    -240: "AST EDT",
    -210: "NST",
    -180: "ADT",
    0: "GMT UCT UTC WET Z",
    60: "BST CET MET WAT WEST",
    120: "CAT CEST EET MEST SAST",
    180: "EAT EEST IDT MSK",
    300: "PKT",
    420: "WIB",
    480: "AWST HKT WITA",
    540: "JST WIT",
    570: "ACST",
    600: "AEST",
    630: "ACDT",
    660: "AEDT",
    720: "NZST",
    780: "NZDT",
}
_ZONE_MINUTES: Final = {name: minutes for minutes, names in _ZONES_BY_MINUTES.items() for name in names.split()}
# MongoDB also knows these. They are military, historical, or mean another zone there than to most writers, as IST does.
_DOUBTFUL_ZONE: Final = re.compile(
    "[A-IK-Y]|[ACEMNPY](?:DD|P|W)T|(?:[A-FHIJKMPQRSTW]|FF|PL|PP|SD|SJ|TB|CE|WE|NZ)MT|H[DPW]T|[BGJKNY]DT|[GIKLSY]ST"
    "|AH[DS]T|AWDT|BDST|CAST|CHST|HKST|IDDT|MDST|MSD|PKST|WAST"
)
_SHOWN_CHARACTERS: Final = 200


def unreadable(text: str, reason: str) -> DocumentError:
    """Return the error for a text that is no date."""
    return DocumentError(f"Error parsing date string '{text[:_SHOWN_CHARACTERS]}'; {reason}", Code.ConversionFailure)


def unsupported(text: str, what: str) -> DocumentError:
    """Return the error for a date that MongoDB may accept, but that has the feature `what`, which zkv lacks."""
    return DocumentError(f"the date '{text[:_SHOWN_CHARACTERS]}' is not supported: it has {what}", Code.NotImplemented)


class WrittenDate:
    """The parts of a date that have been parsed from a text so far. All methods can raise DocumentError.

    Fields:

    - `numbers`: the parts by their format letters: Y, m, d, H, M, S and L, and V and u for an ISO week and its day.
    - `offset_s`: the offset from UTC, if the text has a zone.
    - `weekday`: a weekday that the text names, with 0 for Monday.
    - `refused`: a feature of the text that zkv does not support. It is reported only if the rest is a valid date.
    """

    def __init__(self, text: str) -> None:
        self.text = text
        self.numbers: dict[str, int] = {}
        self.offset_s: int | None = None
        self.weekday: int | None = None
        self.refused = ""

    def add(self, parts: Mapping[str, str | None]) -> None:
        """Store the named groups of a regex match.

        The names are the letters of `numbers`, or b for the name of a month, z for a zone, and Z for an offset in
        minutes.
        """
        for name, part in parts.items():
            if part is None:
                continue
            if name == "b":
                self.numbers["m"] = _MONTH_NUMBERS.get(part.lower(), 0)
            elif name == "z":
                self.offset_s = self._offset_s(part.strip(" \t()"))
            elif name == "Z":
                self.offset_s = int(part) * 60
            else:
                self.numbers[name] = int(part[:3].ljust(3, "0") if name == "L" else part)

    def moment_ms(self, zone: str | None) -> int:
        """Return the date in milliseconds since 1970. `zone` applies if the text has no zone of its own.

        If the text has one, a `zone` other than UTC raises DocumentError. So does an incomplete, invalid or unsupported
        date.
        """
        place = time_zone(zone or "UTC")
        if self.weekday is not None and "V" in self.numbers:
            self.refused = "a week and the name of a weekday"
        local = self._local()
        if self.refused:
            raise unsupported(self.text, self.refused)
        if self.offset_s is None:
            return last_utc_ms(local.replace(tzinfo=place))
        if place != datetime.UTC:
            raise unreadable(self.text, "a text with a time zone cannot have a timezone argument")
        return utc_ms(local) - self.offset_s * 1000

    def _offset_s(self, zone: str) -> int:
        found = _OFFSET.fullmatch(zone)
        if found is not None:
            sign, *parts = filter(None, found.groups())
            seconds = sum(int(part) * unit for part, unit in zip(parts, (3600, 60, 1), strict=False))
            return -seconds if sign == "-" else seconds
        if _DOUBTFUL_ZONE.fullmatch(zone.upper()) or ":" in zone:
            self.refused = f"the time zone {zone}; write an offset such as +05:30 instead"
        elif zone.upper() not in _ZONE_MINUTES:
            raise unreadable(self.text, "it has a word that is no month, weekday or abbreviation of a time zone")
        return _ZONE_MINUTES.get(zone.upper(), 0) * 60

    def _local(self) -> datetime.datetime:
        numbers = self.numbers
        if not numbers.keys() >= {"Y", "m", "d"}:
            raise unreadable(self.text, "an incomplete date/time string has been found, with elements missing")
        year, month, day = numbers["Y"], numbers["m"], numbers["d"]
        hour, minute, second = numbers.get("H", 0), numbers.get("M", 0), numbers.get("S", 0)
        if not (1 <= month <= 12 and 1 <= day <= calendar.monthrange(2000 + year % 400, month)[1]):
            raise unreadable(self.text, "The parsed date was invalid")
        if hour > 23 or minute > 59 or second > 59:
            raise unreadable(self.text, "The parsed time was invalid")
        try:
            date = datetime.datetime(year, month, day, hour, minute, second, numbers.get("L", 0) * 1000)
            return date + datetime.timedelta(days=self._later_days(date))
        except ValueError, OverflowError:
            raise unsupported(self.text, "a year outside 1 to 9999") from None

    def _later_days(self, date: datetime.datetime) -> int:
        """Return the days to add for a day of the year, a weekday or an ISO week.

        A weekday means the first such day on or after the date. Week 1 is the week that contains January 4.
        """
        days = self.numbers.get("j", 1) - 1
        if self.weekday is not None:
            days += (self.weekday - date.weekday()) % 7
        if "V" in self.numbers:
            days += 3 - (date.weekday() + 3) % 7 + 7 * (self.numbers["V"] - 1) + self.numbers.get("u", 1) - 1
        return days
