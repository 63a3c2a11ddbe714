"""Tables for `str.translate` that compute a character when it is needed."""

from collections.abc import Callable
from typing import Final

_CACHED_CHARACTERS: Final = 10_000


class Translation(dict[int, str]):
    """A table for `str.translate` that computes `change(character)` on demand, and caches the first 10,000 results."""

    def __init__(self, change: Callable[[str], str]) -> None:
        self._change = change

    def __missing__(self, code: int) -> str:
        changed = self._change(chr(code))
        if len(self) < _CACHED_CHARACTERS:
            self[code] = changed
        return changed
