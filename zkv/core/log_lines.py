"""The level of the log lines that the core returns. A line is a `str`, and is information unless it is marked."""

from typing import Final

_WARNING: Final[type[str]] = type("WarningLine", (str,), {})  # a compiled `class` cannot inherit from str


def warning(line: str) -> str:
    """Return the line, marked as a fault that an operator should know of.

    A new string that is built from the line loses the mark.
    """
    return _WARNING(line)


def is_warning(line: str) -> bool:
    """Whether `warning` has returned this line."""
    return isinstance(line, _WARNING)
