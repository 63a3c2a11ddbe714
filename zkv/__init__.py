"""A sharded, replicated, durable key-value store over ZeroMQ.

client = zkv.connect("127.0.0.1:7400")
client.put("greeting", "hello")

The client modules are imported on first use, so that nodes and most commands start without them.
"""

import sys
from importlib import import_module
from typing import TYPE_CHECKING, Final

from zkv.errors import (
    AccessDeniedError,
    ClusterReplaced,
    CodecError,
    ConditionFailed,
    Conflict,
    HistoryGone,
    InvalidRequest,
    LeaseLost,
    NoSuchTable,
    Overloaded,
    ProtocolError,
    SnapshotGone,
    StartError,
    StorageError,
    TableExists,
    Timeout,
    TooLarge,
    Unavailable,
    ZkvError,
)

if sys.platform == "win32":
    raise ImportError("zkv runs on Linux and macOS; on Windows, install it in the Windows Subsystem for Linux")

if TYPE_CHECKING:
    from zkv.client.aio import AsyncClient, connect_async
    from zkv.client.async_queues import AsyncJob, AsyncQueue
    from zkv.client.async_tables import AsyncTable, AsyncTableScan, AsyncTableTransaction, AsyncTableWatch
    from zkv.client.client import Client, connect
    from zkv.client.queues import Job, Queue
    from zkv.client.tables import Table, TableScan, TableTransaction, TableWatch
    from zkv.client.transaction import Transaction
    from zkv.core.client import operations as requests
    from zkv.core.client.codecs import Codec
    from zkv.core.client.operations import Receipt
    from zkv.core.client.operations import VersionedValue as Entry
    from zkv.core.client.queues.queue import DeadLetter, QueueCounts
    from zkv.core.client.spread import spread, spread_splits
    from zkv.core.client.tables import TableChange, TableEntry
    from zkv.documents.errors import DocumentError

__version__ = "0.3.0"

__all__ = [
    "AccessDeniedError",
    "AsyncClient",
    "AsyncJob",
    "AsyncQueue",
    "AsyncTable",
    "AsyncTableScan",
    "AsyncTableTransaction",
    "AsyncTableWatch",
    "Client",
    "ClusterReplaced",
    "Codec",
    "CodecError",
    "ConditionFailed",
    "Conflict",
    "DeadLetter",
    "DocumentError",
    "Entry",
    "HistoryGone",
    "InvalidRequest",
    "Job",
    "LeaseLost",
    "NoSuchTable",
    "Overloaded",
    "ProtocolError",
    "Queue",
    "QueueCounts",
    "Receipt",
    "SnapshotGone",
    "StartError",
    "StorageError",
    "Table",
    "TableChange",
    "TableEntry",
    "TableExists",
    "TableScan",
    "TableTransaction",
    "TableWatch",
    "Timeout",
    "TooLarge",
    "Transaction",
    "Unavailable",
    "ZkvError",
    "__version__",
    "connect",
    "connect_async",
    "requests",
    "spread",
    "spread_splits",
]

_OPERATIONS: Final = "zkv.core.client.operations"
_SPREAD: Final = "zkv.core.client.spread"
_LAZY: Final = {  # module and name in it; "" stands for the module itself
    "AsyncClient": ("zkv.client.aio", "AsyncClient"),
    "Client": ("zkv.client.client", "Client"),
    "DocumentError": ("zkv.documents.errors", "DocumentError"),
    "Entry": (_OPERATIONS, "VersionedValue"),
    "Table": ("zkv.client.tables", "Table"),
    "TableScan": ("zkv.client.tables", "TableScan"),
    "TableTransaction": ("zkv.client.tables", "TableTransaction"),
    "TableWatch": ("zkv.client.tables", "TableWatch"),
    "AsyncTable": ("zkv.client.async_tables", "AsyncTable"),
    "AsyncTableScan": ("zkv.client.async_tables", "AsyncTableScan"),
    "AsyncTableTransaction": ("zkv.client.async_tables", "AsyncTableTransaction"),
    "AsyncTableWatch": ("zkv.client.async_tables", "AsyncTableWatch"),
    "Job": ("zkv.client.queues", "Job"),
    "Queue": ("zkv.client.queues", "Queue"),
    "AsyncJob": ("zkv.client.async_queues", "AsyncJob"),
    "AsyncQueue": ("zkv.client.async_queues", "AsyncQueue"),
    "Codec": ("zkv.core.client.codecs", "Codec"),
    "TableChange": ("zkv.core.client.tables", "TableChange"),
    "TableEntry": ("zkv.core.client.tables", "TableEntry"),
    "DeadLetter": ("zkv.core.client.queues.queue", "DeadLetter"),
    "QueueCounts": ("zkv.core.client.queues.queue", "QueueCounts"),
    "Transaction": ("zkv.client.transaction", "Transaction"),
    "Receipt": (_OPERATIONS, "Receipt"),
    "connect": ("zkv.client.client", "connect"),
    "connect_async": ("zkv.client.aio", "connect_async"),
    "requests": (_OPERATIONS, ""),
    "spread": (_SPREAD, "spread"),
    "spread_splits": (_SPREAD, "spread_splits"),
}


def __getattr__(name: str) -> object:
    if name not in _LAZY:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    module, attribute = _LAZY[name]
    value: object = import_module(module)
    globals()[name] = value = getattr(value, attribute) if attribute else value
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
