"""State of an asyncio client that its event loops must not share."""

import asyncio
import weakref
from collections.abc import Callable


class PerLoop[T]:
    """A value that each event loop creates for itself. A caller outside any loop gets a new one each time."""

    def __init__(self, create: Callable[[], T]) -> None:
        self._create = create
        self._values: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, T] = weakref.WeakKeyDictionary()

    def __call__(self) -> T:
        loop = asyncio._get_running_loop()
        if loop is None:
            return self._create()
        try:
            return self._values[loop]
        except KeyError:
            return self._values.setdefault(loop, self._create())

    def reset(self) -> None:
        """Let each event loop create a new value."""
        self._values = weakref.WeakKeyDictionary()
