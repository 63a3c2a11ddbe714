"""The types of all options for durations and sizes, such as `--timeout 5s` and `--block-cache 1.5GB`.

Declare such an option with `duration_option` or `size_option`. Its variable and its key in a settings file then take
the same spellings.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from decimal import Decimal, InvalidOperation
from math import isfinite
from string import ascii_letters
from typing import Any, Final

import typer

DURATION_HELP: Final = "A DURATION is a number of seconds, or has a unit: 500ms, 30s, 5m, 1.5h, 7d."
SIZE_HELP: Final = "A SIZE is a number of bytes, or has a unit: 200kB, 1.5GB (powers of 1000), 64MiB, 2GiB (of 1024)."
_MS: Final = {"d": 86_400_000, "h": 3_600_000, "m": 60_000, "s": 1_000, "ms": 1}  # lower case, as 6M looks like months
_PREFIXES: Final = {"k": 10**3, "m": 10**6, "g": 10**9, "t": 10**12, "ki": 2**10, "mi": 2**20, "gi": 2**30, "ti": 2**40}
_BYTES: Final = {"b": 1, **_PREFIXES, **{f"{prefix}b": factor for prefix, factor in _PREFIXES.items()}}


@dataclass(frozen=True)
class Duration:
    """Parses a duration into a number of `unit`, which is also the unit of a plain number and of the bounds.

    `step` is the smallest unit that the command can represent. If it equals `unit`, the result is an integer.
    `needs_unit` refuses plain numbers, for an option where a wrong guess at their unit would delete data.
    """

    unit: str = "s"
    step: str | None = None
    least: float = 0
    most: float | None = None
    needs_unit: bool = False

    def __call__(self, given: str | float) -> float:
        """Parse a text or a default. Raises BadParameter."""
        number, unit = _number_and_unit(str(given), _MS, "give a duration such as 500ms, 30s, 5m, 1.5h or 7d")
        if self.needs_unit and not unit:
            raise typer.BadParameter(f"give a unit, such as {number}h or {number}d")
        milliseconds = number * _MS[unit or self.unit]
        is_integer = self.step == self.unit
        if self.step and (unit or is_integer):  # scripts compute plain numbers such as 0.30000000000000004
            steps = milliseconds / _MS[self.step]
            if steps != int(steps):
                raise typer.BadParameter(f"give a multiple of 1{self.step}")
        exact = milliseconds / _MS[self.unit]
        if float(exact) < self.least:
            raise typer.BadParameter(f"give at least {self.text(self.least)}")
        if self.most is not None and float(exact) > self.most:
            raise typer.BadParameter(f"give at most {self.text(self.most)}")
        if not isfinite(exact):
            raise typer.BadParameter("the duration is too long")
        return int(exact) if is_integer else float(exact)

    def text(self, value: float) -> str:
        """Return a value in the largest unit that needs no fraction, such as `1h` for 3600."""
        milliseconds = Decimal(str(value)) * _MS[self.unit]
        for unit, factor in _MS.items():
            if milliseconds and milliseconds % factor == 0:
                return f"{milliseconds // factor}{unit}"
        return f"{value:g}{self.unit}"


@dataclass(frozen=True)
class Size:
    """Parses a size into bytes. Units take any case. With `takes_off`, the word `off` means 0."""

    takes_off: bool = False

    def __call__(self, given: str | float) -> int:
        """Parse a text or a default. A size such as 1.1GiB is rounded down, but never to 0. Raises BadParameter."""
        text = str(given).lower()
        if self.takes_off and text == "off":
            return 0
        advice = f"give a number of bytes, such as 1000000, 1.5GB or 2GiB{', or off' if self.takes_off else ''}"
        number, unit = _number_and_unit(text, _BYTES, advice)
        factor = _BYTES[unit or "b"]
        exact = number * factor
        if exact != int(exact) and (factor == 1 or exact < 1):
            raise typer.BadParameter("give a whole number of bytes")
        return int(exact)


def _number_and_unit(text: str, units: Mapping[str, int], advice: str) -> tuple[Decimal, str]:
    """Split a text into a number that is not negative and fits a float, and its unit, which can be empty.

    Raises BadParameter with `advice`. It does not quote the text, which can be a misplaced password.
    """
    text = text.strip()
    digits = text.rstrip(ascii_letters)
    unit = text[len(digits) :]
    try:
        number, rounded = Decimal(digits), float(digits)
    except InvalidOperation, ValueError:
        raise typer.BadParameter(advice) from None
    is_in_range = isfinite(rounded) and (rounded > 0 or number == 0)
    if not is_in_range or (unit and unit not in units):
        raise typer.BadParameter(advice)
    return number, unit


def duration_option(*names: str, help: str, envvar: str | None = None, **rules: Any) -> Any:
    """Declare an option for a duration. `rules` are the fields of `Duration`."""
    duration = Duration(**rules)
    return typer.Option(*names, help=help, envvar=envvar, metavar="DURATION", parser=duration)


def size_option(*names: str, help: str, envvar: str | None = None, takes_off: bool = False) -> Any:
    """Declare an option for a number of bytes, or of bytes per second."""
    metavar = "SIZE|off" if takes_off else "SIZE"
    return typer.Option(*names, help=help, envvar=envvar, metavar=metavar, parser=Size(takes_off))
