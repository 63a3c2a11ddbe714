"""Random dates as text, well and badly written, and their comparison with a real MongoDB.

zkv must give the same date, or the same error that `onError` catches, or refuse the text as not supported.
"""

import random
import re
from collections import Counter
from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import Any

from tests.differential.mongo_servers import Client
from zkv.documents.errors import Code, DocumentError
from zkv.documents.scalars.date_text import parse_date
from zkv.documents.scalars.dates import date_ms

_DAYS = (
    *("%Y-%m-%d", "%Y/%m/%d", "%m/%d/%Y", "%d/%m/%Y", "%m/%d/%y", "%d.%m.%Y", "%d.%m.%y", "%d-%m-%Y", "%y-%m-%d"),
    *("%Y%m%d", "%Y-%m", "%Y.%m.%d", "%Y:%m:%d", "%b %d %Y", "%B %d, %Y", "%d %b %Y", "%d-%b-%y", "%d%b%Y", "%B %Y"),
    *("%dth %B %Y", "%b. %dst, %Y", "%Y-%b-%d", "%b-%d-%Y", "%d/%b/%Y", "%Y-%j", "%G-W%V-%u", "%GW%V", "%b %d", "%Y"),
)
_TIMES = (
    *("%H:%M", "%H:%M:%S", "%H:%M:%S.%f", "%H%M%S", "%H%M", "%H.%M.%S", "%H"),
    *("%I:%M %p", "%I%p", "%I:%M:%S%p", "%I:%M:%S.%f%p", "%I:%M:%S.%f %p", "%I.%M p.m."),
)
_ZONES = (
    *("Z", "z", "UTC", "GMT", "+0100", "-05:00", "+02", "-3", "GMT+0530", "GMT-8", "UTC+1", "+00:00", "+01:02:03"),
    *("EST", "pdt", "CEST", "(CET)", "IST", "JST", "XYZ", "Europe/Berlin", "+0000 UTC", "GMT+0100 (Central Time)"),
)
_WORDS = ("", "n/a", "null", "today", "3 days ago", "+1 week", "next friday", "noon", "at", "@1709287200", "1709287200")
_NOISE = " 0123456789:./-,+TZaIV"
_FORMATS = (
    *("%Y-%m-%d", "%d/%m/%Y %H:%M", "%Y%m%d%H%M%S", "%Y-%m-%dT%H:%M:%S%z", "%b %d, %Y", "%d %B %Y %H h"),
    *("%G-W%V-%u", "%G/%V %H", "%m.%d.%Y %z", "%d%%%m%%%Y"),
)
_PLACES = (None, None, None, "UTC", "+00:00", "Europe/Madrid", "America/New_York", "-03:30")


def samples(seed: int, count: int) -> Iterator[dict[str, Any]]:
    """Yield arguments of `$dateFromString`."""
    chance = random.Random(seed)
    for _ in range(count):
        date = datetime(1950, 1, 1) + timedelta(seconds=chance.uniform(0, 3e9))
        form, place = chance.choice(_FORMATS) if chance.random() < 0.2 else None, chance.choice(_PLACES)
        text = date.strftime(form.replace("%z", chance.choice(_ZONES))) if form else _free_text(chance, date)
        for _ in range(chance.choice((0, 0, 0, 1, 1, 2))):
            at = chance.randrange(len(text) + 1)
            text = text[:at] + chance.choice(("", chance.choice(_NOISE))) + text[at + chance.randrange(2) :]
        yield {
            name: one for name, one in (("dateString", text), ("format", form), ("timezone", place)) if one is not None
        }


def _free_text(chance: random.Random, date: datetime) -> str:
    pieces = [
        *[chance.choice(("%a", "%a,", "%A,", "Mon"))] * (chance.random() < 0.2),
        *[chance.choice(_DAYS)] * (chance.random() < 0.97),
        *[chance.choice(_TIMES)] * (chance.random() < 0.7),
        *[chance.choice(_ZONES)] * (chance.random() < 0.4),
        *[chance.choice((*_WORDS, "%Y", "%Y"))] * (chance.random() < 0.15),
    ]
    if chance.random() < 0.15:
        chance.shuffle(pieces)
    text = "".join(piece + chance.choice((" ", " ", " ", " ", " ", "T", ", ", "", ":")) for piece in pieces[:-1])
    text = date.strftime(text + "".join(pieces[-1:]))
    return text.replace(" 0", " ").replace("/0", "/").removeprefix("0") if chance.random() < 0.15 else text


def compare(real: Client, arguments: list[dict[str, Any]]) -> tuple[Counter[str], list[str]]:
    """Return how often zkv has each outcome, and the differences."""
    outcomes: Counter[str] = Counter()
    differences = []
    for start in range(0, len(arguments), 500):
        some = arguments[start : start + 500]
        values = [{"$dateFromString": {**one, "onError": None}} for one in some]
        reply = real.read_all({"aggregate": 1, "pipeline": [{"$documents": [{"all": values}]}], "cursor": {}})
        for one, wanted in zip(some, map(date_ms, reply["found"][0]["all"]), strict=True):
            got = _own(one)
            outcomes["refused" if got == "refused" else "invalid" if got is None else "date"] += 1
            if got not in (wanted, "refused") and not _is_named(one, wanted, got):
                differences.append(f"{one}: MongoDB has {wanted}, zkv {got}")
    return outcomes, differences


def _is_named(arguments: dict[str, Any], wanted: int | None, got: int | str | None) -> bool:
    """Whether it is the difference `date-text`."""
    if not isinstance(got, int):
        return False
    if wanted is None:  # a minute or a second with one digit, a comma before the fraction, or no dashes
        return (
            "%M" in arguments.get("format", "")
            or re.search(r":\d\d,\d|\d{8}T.*\.", arguments["dateString"]) is not None
        )
    return (wanted < 0 and got == wanted - 1) or (got - wanted in (9_999, 10_000) and got % 1_000 == 0)


def _own(arguments: dict[str, Any]) -> int | str | None:
    try:
        return parse_date(arguments["dateString"], arguments.get("timezone"), arguments.get("format"))
    except DocumentError as error:
        return "refused" if error.code == Code.NotImplemented else None
