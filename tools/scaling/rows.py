"""Gets and puts of single rows."""

import random
import time
from collections.abc import Awaitable, Callable
from typing import Final

import zkv
from tools.scaling.callers import Callers
from tools.scaling.loads import CALLERS, TIMEOUT_S, Task

_KEYS: Final = 20_000
_VALUE: Final = b"x" * 100


def create(client: zkv.Client) -> None:
    """Create and fill a hash table, and create a range table."""
    client.create_table("rows")
    client.create_table("series", "range")
    for first in range(0, _KEYS, 1_000):
        client.mput({b"key%d" % number: _VALUE for number in range(first, first + 1_000)}, table="rows")


async def callers(task: Task) -> Callers:
    """Return the callers of one process."""
    client = await zkv.connect_async(task.address, timeout_s=TIMEOUT_S)
    calls: dict[str, Callable[[], Awaitable[object]]] = {
        "get": lambda: client.get(b"key%d" % random.randrange(_KEYS), table="rows"),
        "put": lambda: client.put(b"key%d" % random.randrange(_KEYS), _VALUE, table="rows"),
        "hot_put": lambda: client.put("hot", _VALUE, table="rows"),
        "ascending": lambda: client.put(b"%020d" % time.time_ns(), _VALUE, table="series"),
    }
    call = calls[task.load]
    for _ in range(CALLERS):  # opens the connections
        await call()
    return Callers(CALLERS, lambda: (task.load, call()))
