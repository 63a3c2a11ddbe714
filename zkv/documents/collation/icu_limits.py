"""Refuses strings for which ICU would block the process too long.

A call of ICU cannot pause and holds the GIL, so a thread would not help. Its time grows with the length of the
decomposed text, and with the square of the number of accents on one letter.
"""

import re
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, Final
from unicodedata import category, normalize

from zkv.documents import limits
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each, tick

_SHORT_CHARACTERS: Final = 256  # no such text takes long
_PIECE_CHARACTERS: Final = 256
_PAIRS_PER_CHARACTER: Final = 2  # so many pairs of accents take the time of one character
_FEW_ACCENTS: Final = 4
_NO_LETTER: Final = r"[^\w\0-\u02ff]"  # includes all accents
_MANY_WITHOUT_LETTER: Final = re.compile(f"(?<!{_NO_LETTER}){_NO_LETTER}{{{_FEW_ACCENTS},}}")
_OF_ACCENTS: Final = frozenset(("Mn", "Mc", "Me", "Cn"))  # ICU can know a newer version of Unicode than Python

_IS_PERMITTED: Final[ContextVar[Callable[[str], bool] | None]] = ContextVar("is_permitted", default=None)


class CostlyText(DocumentError):
    """ICU would need too long for the key of a text."""


def require_bounded(text: str) -> None:
    """Raise CostlyText if the text costs more than limits.ICU_CHARACTERS_MAX and `permitting` has not exempted it.

    The cost is the length after NFKD decomposition, plus a charge for long runs of accents.
    So a text with fewer characters than the limit can fail, too.
    """
    if len(text) <= _SHORT_CHARACTERS:
        return
    tick()
    if not _is_costly(text) or ((is_permitted := _IS_PERMITTED.get()) is not None and is_permitted(text)):
        return
    what = f"a string of {len(text)} characters is too long for this collation, or has too many accents on one letter"
    advice = 'compare shorter strings, or use the collation {locale: "simple"}'
    raise CostlyText(f"{what} (ICU_CHARACTERS_MAX); {advice}", Code.ExceededMemoryLimit)


def permitting[T](is_permitted: Callable[[str], bool], compute: Callable[[], T]) -> T:
    """Call `compute`, and lift the limit meanwhile for the texts that `is_permitted` accepts."""
    token = _IS_PERMITTED.set(is_permitted)
    try:
        return compute()
    finally:
        _IS_PERMITTED.reset(token)


def on_indexed_texts[T](function: Callable[..., T], *arguments: Any) -> T:
    """Call a function without the limit, because its texts are already in an index.

    An earlier release may have indexed texts that exceed the limit.
    """
    return permitting(lambda text: True, lambda: function(*arguments))


def _is_costly(text: str) -> bool:
    left = limits.ICU_CHARACTERS_MAX
    if len(text) > left or text.isascii():
        return len(text) > left
    for found in _MANY_WITHOUT_LETTER.finditer(text):
        accents = sum(category(character) in _OF_ACCENTS for character in each(found[0]))
        left -= accents**2 // _PAIRS_PER_CHARACTER
    for start in each(range(0, len(text), _PIECE_CHARACTERS)):
        if left < 0:
            break
        left -= len(normalize("NFKD", text[start : start + _PIECE_CHARACTERS]))
    return left < 0
