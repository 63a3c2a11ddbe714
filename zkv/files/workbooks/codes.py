"""Shows a whole number in a format that gives it leading zeros, as that of a postal code does."""

import re
from functools import lru_cache
from operator import eq, ge, gt, le, lt, ne
from typing import Final

_PART: Final = re.compile(r'"[^"]*"|\[[^]]*\]|[\\_*].|.')
_CONDITION: Final = re.compile(r"\[(<=|>=|<>|<|>|=)(-?[0-9]+)\]")
_COMPARISONS: Final = {"<=": le, ">=": ge, "<>": ne, "<": lt, ">": gt, "=": eq}
_OF_QUANTITIES: Final = re.compile(r"[.,%?Ee$€£¥]|\[\$[^-].*")  # decimals, thousands, fractions and currencies
_DIGITS: Final = ("0", "#")


def has_codes(form: str) -> bool:
    """Whether this format makes a code of some number."""
    return any(map(_is_code, _sections(form)))


def code_of(number: int, form: str) -> str | None:
    """Return the text that the cell shows, or None if the format treats this number as a quantity."""
    parts = next((one for one in _sections(form) if _applies(one, number)), [])
    if number < 0 or not _is_code(parts):
        return None
    digits, shown = str(number), []
    first = next(at for at, part in enumerate(parts) if part in _DIGITS)
    for at, part in reversed(list(enumerate(parts))):
        if part in _DIGITS:
            taken, digits = (digits, "") if at == first else (digits[-1:], digits[:-1])
            shown.append(taken or part.strip("#"))
        else:
            shown.append(_literal(part))
    return "".join(reversed(shown)).strip()


@lru_cache(1_024)
def _sections(form: str) -> list[list[str]]:
    sections: list[list[str]] = [[]]
    for part in _PART.findall(form):
        if part == ";":
            sections.append([])
        else:
            sections[-1].append(part)
    return sections


def _applies(parts: list[str], number: int) -> bool:
    conditions = filter(None, map(_CONDITION.fullmatch, parts))
    return all(_COMPARISONS[one[1]](number, int(one[2])) for one in conditions)


def _is_code(parts: list[str]) -> bool:
    """Whether a zero can stand before the last digit."""
    places = [at for at, part in enumerate(parts) if part in _DIGITS]
    if not places or any(map(_OF_QUANTITIES.fullmatch, parts)):
        return False
    return "0" in parts[: places[-1]] or "".join(map(_literal, parts[: places[0]])).startswith("0")


def _literal(part: str) -> str:
    return {'"': part[1:-1], "\\": part[1:], "[": "", "_": "", "*": ""}.get(part[0], part)
