"""Lists the locales that need no ICU, and how some of them differ from the root order.

Even these locales need ICU with some options: see `_built_in_order` in `options`. Stored index keys depend on
everything in this module.
"""

import re
from collections.abc import Callable, Mapping
from typing import Final

from zkv.documents.collation.table import AFTER, COMMON, SEPARATOR

Weights = Mapping[str, str]  # as in the table

LANGUAGES: Final = frozenset(("af", "ca", "de", "en", "es", "fr", "ga", "id", "it", "ms", "nl", "pt", "sw", "zu"))
ROOT: Final = "root"
_WITH_REGION: Final = re.compile("([a-z]+)(_[A-Za-z0-9]{2,4})*")
_UPPER: Final = chr(ord(COMMON) + 1)


def order_of(locale: str) -> str | None:
    """Return the name of the built-in order of a locale, or None if the locale needs ICU.

    A locale with a region has the order of its language, except `fr_CA`, which needs ICU.
    """
    if locale in _TAILORINGS:
        return locale
    found = _WITH_REGION.fullmatch(locale)
    if found is None or found[1] not in LANGUAGES or locale.upper().startswith("FR_CA"):
        return None
    return found[1] if found[1] in _TAILORINGS else ROOT


def tailored(order: str, root: Weights) -> Weights:
    """Return only the weights in which this order differs from the root order, whose weights are `root`."""
    return {} if order == ROOT else _TAILORINGS[order](root)


def _levels(root: Weights, text: str) -> list[str]:
    return ["".join(level) for level in zip(*(root[one].split(SEPARATOR) for one in text), strict=True)]


def _letter(root: Weights, after: str, lower: str, upper: str) -> dict[str, str]:
    """Return the weights that make `lower` and `upper` a separate letter, which sorts after the text `after`."""
    primary, secondary, tertiary = _levels(root, after)
    first = SEPARATOR.join((primary + AFTER, secondary, tertiary[:-1]))
    return {lower: first + COMMON, upper: first + _UPPER}


def _afrikaans(root: Weights) -> Weights:
    """Return the weights for Afrikaans, where U+0149 differs from N only in case."""
    upper = root["N"]
    return {"\u0149": upper[:-1] + chr(ord(upper[-1]) + 1)}


def _spanish(root: Weights) -> Weights:
    return _letter(root, "n", "n\u0303", "N\u0303")


def _austrian_phonebook(root: Weights) -> Weights:
    umlauts = [_letter(root, vowel, vowel + "\u0308", vowel.upper() + "\u0308") for vowel in "aou"]
    return {text: weights for some in umlauts for text, weights in some.items()} | _letter(root, "ss", "\xdf", "\u1e9e")


def _posix(root: Weights) -> Weights:
    """Return the weights for en_US_POSIX: printable ASCII and DEL sort by their codes, after the letter A."""
    first = _levels(root, "a")[0] + AFTER
    own = {chr(code): SEPARATOR.join((first + chr(code), COMMON, COMMON)) for code in range(0x20, 0x80)}
    dot = root["l\xb7"].split(SEPARATOR)  # after an L, the middle dot is an accent
    return own | {letter + "\xb7": SEPARATOR.join((first + letter, dot[1], dot[2])) for letter in "lL"}


_TAILORINGS: Final[Mapping[str, Callable[[Weights], Weights]]] = {
    "af": _afrikaans,
    "es": _spanish,
    "de_AT@collation=phonebook": _austrian_phonebook,
    "en_US_POSIX": _posix,
}
