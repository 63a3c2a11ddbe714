"""Finds the lines of a script on which each call is a statement, so that nothing uses its result.

A script need not wait for the reply to such a `redis.call`. Lua tells a function only the line of its caller, so this
module reads the compiled script, as `string.dump` of Lua 5.1 returns it on this machine.
"""

import struct
from typing import Any, Final

_HEADER_BYTES: Final = 12
_CALL: Final = 28
_CALLING: Final = (_CALL, 29, 33)  # also the operations for `return f()` and for the iterator of a loop
_STRING: Final = 4
_CONSTANT_BYTES: Final = {0: 0, 1: 1, 3: 8}  # of the other types: nil, boolean and number


def statement_lines(compiled: bytes) -> set[int]:
    """Return the numbers of the lines of a compiled script that have calls, none of whose results is used."""
    calls = _Reader(compiled).calls()
    return {line for line, _ in calls} - {line for line, has_result in calls if has_result}


def _has_result(instruction: int) -> bool:
    """Whether a calling instruction uses its result. The operand C of CALL is the number of results plus one."""
    return instruction & 0x3F != _CALL or instruction >> 14 & 0x1FF != 1


class _Reader:
    def __init__(self, compiled: bytes) -> None:
        self._compiled = compiled
        self._place = _HEADER_BYTES

    def calls(self) -> list[tuple[int, bool]]:
        """Read a function with those inside it. Returns the line of each call, and whether it has a result."""
        self._skip_string()  # the name of the source
        self._read("iiBBBB")  # its first and last line, and the sizes of a frame
        instructions = self._read(f"{self._count()}I")
        for _ in range(self._count()):
            self._skip_constant()
        inner = [call for _ in range(self._count()) for call in self.calls()]
        lines = self._read(f"{self._count()}i")
        for _ in range(self._count()):  # local variables
            self._skip_string()
            self._read("ii")
        for _ in range(self._count()):  # upvalues
            self._skip_string()
        own = zip(lines, instructions, strict=True)
        return inner + [(line, _has_result(one)) for line, one in own if one & 0x3F in _CALLING]

    def _skip_constant(self) -> None:
        (kind,) = self._read("B")
        if kind == _STRING:
            self._skip_string()
        else:
            self._place += _CONSTANT_BYTES[kind]

    def _skip_string(self) -> None:
        (size,) = self._read("N")
        self._place += size

    def _count(self) -> int:
        return int(self._read("i")[0])

    def _read(self, layout: str) -> tuple[Any, ...]:
        values = struct.unpack_from(layout, self._compiled, self._place)
        self._place += struct.calcsize(layout)
        return values
