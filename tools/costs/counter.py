"""Counts bytecodes by role and function, with `sys.settrace`.

The counts include libraries in Python. They omit the tools, imports, and asyncio, for which a gateway can use uvloop.
"""

import asyncio
import os
import selectors
import sys
from collections import Counter
from collections.abc import Callable, Iterable
from types import CodeType, FrameType
from typing import Any, Final

_OMITTED: Final = (
    os.path.dirname(os.path.dirname(__file__)),
    os.path.dirname(asyncio.__file__),
    selectors.__file__,
    "<frozen importlib",
)

Trace = Callable[[FrameType, str, Any], Any]


class uncounted:  # `contextmanager` would add bytecodes of its own
    """A block whose calls are not counted. It must not wait."""

    def __enter__(self) -> None:
        self._trace = sys.gettrace()
        sys.settrace(None)

    def __exit__(self, *_: object) -> None:
        sys.settrace(self._trace)


class _Function:
    """The count of one function in one role. `trace` is a closure, as that is the fastest to call."""

    def __init__(self, code: CodeType) -> None:
        self.code = code  # keeps its id unique
        self.name = f"{code.co_filename.rpartition('/site-packages/')[2].rpartition('/zkv/')[2]}:{code.co_qualname}"
        count = 0

        def trace(_frame: FrameType, event: str, _argument: object) -> Trace:
            nonlocal count
            if event == "opcode":
                count += 1
            return trace

        def take() -> int:
            nonlocal count
            taken, count = count, 0
            return taken

        self.trace = None if code.co_filename.startswith(_OMITTED) else trace
        self.take = take


def _take(functions: Iterable[_Function]) -> Counter[str]:
    taken: Counter[str] = Counter()
    for function in functions:
        if count := function.take():
            taken[function.name] += count
    return taken


class BytecodeCounter:
    """While `is_on`, it counts between `resume` and `pause`. It misses a call that began while it was off."""

    def __init__(self) -> None:
        self.is_on = False
        self._roles: dict[str, dict[int, _Function]] = {}
        self._functions: dict[int, _Function] = {}  # of the role that runs, by the id of their code

    def resume(self, role: str) -> None:
        """Count for this role from now on."""
        self._functions = self._roles.setdefault(role, {})
        sys.settrace(self._called if self.is_on else None)

    def pause(self) -> None:
        """Count nothing until `resume`."""
        sys.settrace(None)

    def take(self) -> dict[str, Counter[str]]:
        """Return the bytecodes since the last call, by role and function."""
        with uncounted():
            return {role: _take(functions.values()) for role, functions in self._roles.items()}

    def _called(self, frame: FrameType, _event: str, _argument: object) -> Trace | None:
        function = self._functions.get(id(frame.f_code))
        if function is None:
            function = self._functions[id(frame.f_code)] = _Function(frame.f_code)
        frame.f_trace_lines, frame.f_trace_opcodes = False, True
        return function.trace
