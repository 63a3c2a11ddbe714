"""zkv is a sharded, replicated key-value store over ZeroMQ, with documents, tasks and a cache for Python applications.

client = zkv.connect("127.0.0.1:7400")
client.put("greeting", "hello")

The client modules are imported on first use, so that nodes and most commands start without them.
"""

import sys
from importlib import import_module
from typing import TYPE_CHECKING, Final

if "_pytest" in sys.modules:
    from zkv.testing.plain_imports import PlainImports

    sys.meta_path.insert(0, PlainImports())

from zkv.errors import (
    AccessDeniedError,
    ClusterReplaced,
    CodecError,
    ConditionFailed,
    Conflict,
    Forked,
    HistoryGone,
    InvalidRequest,
    JobFailed,
    LeaseLost,
    NoSuchTable,
    NoSuchTenant,
    NotPossible,
    NotServing,
    OutOfDiskSpace,
    Overloaded,
    ProtocolError,
    QuotaExceeded,
    ResultGone,
    SnapshotGone,
    StartError,
    StorageError,
    TableExists,
    Timeout,
    TooLarge,
    Unavailable,
    ValueReplaced,
    ZkvError,
)

if sys.platform == "win32":
    raise ImportError("zkv runs on Linux and macOS; on Windows, install it in the Windows Subsystem for Linux")

if TYPE_CHECKING:
    from zkv.client.aio import AsyncClient, connect_async
    from zkv.client.app import App
    from zkv.client.async_app import AsyncApp
    from zkv.client.client import Client, connect
    from zkv.client.documents.aio import AsyncCollection, AsyncDatabase, AsyncDocumentCursor, AsyncFoundDocuments
    from zkv.client.documents.blocking import Collection, Database, DocumentCursor, FoundDocuments
    from zkv.client.documents.searches import AsyncSearchResults, SearchResults
    from zkv.client.documents.watchers import AsyncWatcher, Watcher
    from zkv.client.files import AsyncValueReader, AsyncValueWriter, ValueReader, ValueWriter
    from zkv.client.future import ResultFuture
    from zkv.client.iterators import AsyncChangeIterator, ChangeIterator
    from zkv.client.lazy import AsyncLazyClient, LazyClient
    from zkv.client.locks.aio import AsyncLock
    from zkv.client.locks.blocking import Lock
    from zkv.client.locks.leases import AsyncLease, Lease
    from zkv.client.memoize.memoized import AsyncMemoized, Memoized, MemoizedTransaction
    from zkv.client.migrations.report import MigrationFinding, MigrationReport
    from zkv.client.models.aio import AsyncFoundModels, AsyncPipelineResults, AsyncTypedCollection
    from zkv.client.models.blocking import FoundModels, PipelineResults, TypedCollection
    from zkv.client.models.indexes import Index
    from zkv.client.pipeline import Pipeline
    from zkv.client.queues.aio import AsyncJob, AsyncQueue, AsyncQueueTransaction
    from zkv.client.queues.blocking import Job, Queue, QueueTransaction
    from zkv.client.reports.aio import AsyncReport
    from zkv.client.reports.blocking import Report
    from zkv.client.scan_iterators import AsyncScanIterator, ScanIterator
    from zkv.client.tables.aio import AsyncTable, AsyncTableScan, AsyncTableTransaction, AsyncTableWatch
    from zkv.client.tables.blocking import Table, TableScan, TableTransaction, TableWatch
    from zkv.client.tasks.handles import AsyncJobHandle, JobHandle
    from zkv.client.tasks.running_job import RunningJob, current_job
    from zkv.client.tasks.selection import AsyncJobSelection, JobSelection
    from zkv.client.tasks.task import AsyncTask, Task
    from zkv.client.tenant_directory import AsyncTenants, Tenants
    from zkv.client.tenants.context import TenantBlock
    from zkv.client.tenants.middleware import ASGITenants, WSGITenants
    from zkv.client.transactions.aio import AsyncTransaction
    from zkv.client.transactions.blocking import Transaction
    from zkv.client.transactions.plain_writes import outside_transaction
    from zkv.client.transactions.snapshots import AsyncSnapshot, Snapshot
    from zkv.core.access.rules import AccessRules
    from zkv.core.apps.queues.endings import Postpone
    from zkv.core.apps.queues.queue import DeadLetter, QueueCounts
    from zkv.core.apps.tasks.listing import ListedJob
    from zkv.core.apps.tasks.stored_job import JobStatus
    from zkv.core.client import operations as requests
    from zkv.core.client.cache.read_cache import CacheStatistics
    from zkv.core.client.changefeeds.changefeed import Change
    from zkv.core.client.codecs.value_codec import Codec
    from zkv.core.client.operations import Receipt
    from zkv.core.client.operations import VersionedValue as Entry
    from zkv.core.client.quotas import TableQuota
    from zkv.core.client.scan import VersionedRow
    from zkv.core.client.spread import spread, spread_splits
    from zkv.core.client.tables import TableChange, TableEntry
    from zkv.core.client.transactions.snapshot_requests import SnapshotEntry
    from zkv.core.client.transactions.transaction import Appended
    from zkv.core.shardmap.messages import MapSnapshot
    from zkv.documents.bulk_writes import BulkWriteError, BulkWriteResult
    from zkv.documents.errors import DocumentError, InvalidPageToken, InvalidWatchToken, UnsupportedArgument
    from zkv.documents.methods import DeleteResult, InsertManyResult, InsertOneResult, UpdateResult
    from zkv.documents.search.excerpts import ExcerptPiece
    from zkv.documents.store.change_streams.collection_watch import DocumentChange
    from zkv.documents.store.reading.paging import Page
    from zkv.testing.local_node import LocalClient, start_local

__version__ = "0.10.0"

__all__ = [
    "ASGITenants",
    "AccessDeniedError",
    "AccessRules",
    "App",
    "Appended",
    "AsyncApp",
    "AsyncChangeIterator",
    "AsyncClient",
    "AsyncCollection",
    "AsyncDatabase",
    "AsyncDocumentCursor",
    "AsyncFoundDocuments",
    "AsyncFoundModels",
    "AsyncJob",
    "AsyncJobHandle",
    "AsyncJobSelection",
    "AsyncLazyClient",
    "AsyncLease",
    "AsyncLock",
    "AsyncMemoized",
    "AsyncPipelineResults",
    "AsyncQueue",
    "AsyncQueueTransaction",
    "AsyncReport",
    "AsyncScanIterator",
    "AsyncSearchResults",
    "AsyncSnapshot",
    "AsyncTable",
    "AsyncTableScan",
    "AsyncTableTransaction",
    "AsyncTableWatch",
    "AsyncTask",
    "AsyncTenants",
    "AsyncTransaction",
    "AsyncTypedCollection",
    "AsyncValueReader",
    "AsyncValueWriter",
    "AsyncWatcher",
    "BulkWriteError",
    "BulkWriteResult",
    "CacheStatistics",
    "Change",
    "ChangeIterator",
    "Client",
    "ClusterReplaced",
    "Codec",
    "CodecError",
    "Collection",
    "ConditionFailed",
    "Conflict",
    "Database",
    "DeadLetter",
    "DeleteResult",
    "DocumentChange",
    "DocumentCursor",
    "DocumentError",
    "Entry",
    "ExcerptPiece",
    "Forked",
    "FoundDocuments",
    "FoundModels",
    "HistoryGone",
    "Index",
    "InsertManyResult",
    "InsertOneResult",
    "InvalidPageToken",
    "InvalidRequest",
    "InvalidWatchToken",
    "Job",
    "JobFailed",
    "JobHandle",
    "JobSelection",
    "JobStatus",
    "LazyClient",
    "Lease",
    "LeaseLost",
    "ListedJob",
    "LocalClient",
    "Lock",
    "MapSnapshot",
    "Memoized",
    "MemoizedTransaction",
    "MigrationFinding",
    "MigrationReport",
    "NoSuchTable",
    "NoSuchTenant",
    "NotPossible",
    "NotServing",
    "OutOfDiskSpace",
    "Overloaded",
    "Page",
    "Pipeline",
    "PipelineResults",
    "Postpone",
    "ProtocolError",
    "Queue",
    "QueueCounts",
    "QueueTransaction",
    "QuotaExceeded",
    "Receipt",
    "Report",
    "ResultFuture",
    "ResultGone",
    "RunningJob",
    "ScanIterator",
    "SearchResults",
    "Snapshot",
    "SnapshotEntry",
    "SnapshotGone",
    "StartError",
    "StorageError",
    "Table",
    "TableChange",
    "TableEntry",
    "TableExists",
    "TableQuota",
    "TableScan",
    "TableTransaction",
    "TableWatch",
    "Task",
    "TenantBlock",
    "Tenants",
    "Timeout",
    "TooLarge",
    "Transaction",
    "TypedCollection",
    "Unavailable",
    "UnsupportedArgument",
    "UpdateResult",
    "ValueReader",
    "ValueReplaced",
    "ValueWriter",
    "VersionedRow",
    "WSGITenants",
    "Watcher",
    "ZkvError",
    "__version__",
    "connect",
    "connect_async",
    "current_job",
    "outside_transaction",
    "requests",
    "spread",
    "spread_splits",
    "start_local",
]

_OPERATIONS: Final = "zkv.core.client.operations"
_NAMES: Final = {
    "zkv.client.aio": ("AsyncClient", "connect_async"),
    "zkv.client.app": ("App",),
    "zkv.client.async_app": ("AsyncApp",),
    "zkv.client.documents.aio": ("AsyncCollection", "AsyncDatabase", "AsyncDocumentCursor", "AsyncFoundDocuments"),
    "zkv.client.locks.aio": ("AsyncLock",),
    "zkv.client.queues.aio": ("AsyncJob", "AsyncQueue", "AsyncQueueTransaction"),
    "zkv.client.tables.aio": ("AsyncTable", "AsyncTableScan", "AsyncTableTransaction", "AsyncTableWatch"),
    "zkv.client.transactions.aio": ("AsyncTransaction",),
    "zkv.client.client": ("Client", "connect"),
    "zkv.client.documents.blocking": ("Collection", "Database", "DocumentCursor", "FoundDocuments"),
    "zkv.client.documents.searches": ("AsyncSearchResults", "SearchResults"),
    "zkv.client.documents.watchers": ("AsyncWatcher", "Watcher"),
    "zkv.client.files": ("AsyncValueReader", "AsyncValueWriter", "ValueReader", "ValueWriter"),
    "zkv.client.future": ("ResultFuture",),
    "zkv.client.iterators": ("AsyncChangeIterator", "ChangeIterator"),
    "zkv.client.lazy": ("AsyncLazyClient", "LazyClient"),
    "zkv.client.locks.leases": ("AsyncLease", "Lease"),
    "zkv.client.locks.blocking": ("Lock",),
    "zkv.client.memoize.memoized": ("AsyncMemoized", "Memoized", "MemoizedTransaction"),
    "zkv.client.migrations.report": ("MigrationFinding", "MigrationReport"),
    "zkv.client.models.aio": ("AsyncFoundModels", "AsyncPipelineResults", "AsyncTypedCollection"),
    "zkv.client.models.blocking": ("FoundModels", "PipelineResults", "TypedCollection"),
    "zkv.client.models.indexes": ("Index",),
    "zkv.client.pipeline": ("Pipeline",),
    "zkv.client.queues.blocking": ("Job", "Queue", "QueueTransaction"),
    "zkv.client.reports.aio": ("AsyncReport",),
    "zkv.client.reports.blocking": ("Report",),
    "zkv.client.scan_iterators": ("AsyncScanIterator", "ScanIterator"),
    "zkv.client.transactions.snapshots": ("AsyncSnapshot", "Snapshot"),
    "zkv.client.tables.blocking": ("Table", "TableScan", "TableTransaction", "TableWatch"),
    "zkv.client.tasks.handles": ("AsyncJobHandle", "JobHandle"),
    "zkv.client.tasks.running_job": ("RunningJob", "current_job"),
    "zkv.client.tasks.selection": ("AsyncJobSelection", "JobSelection"),
    "zkv.client.tasks.task": ("AsyncTask", "Task"),
    "zkv.client.tenants.context": ("TenantBlock",),
    "zkv.client.tenants.middleware": ("ASGITenants", "WSGITenants"),
    "zkv.client.tenant_directory": ("AsyncTenants", "Tenants"),
    "zkv.client.transactions.blocking": ("Transaction",),
    "zkv.client.transactions.plain_writes": ("outside_transaction",),
    "zkv.core.access.rules": ("AccessRules",),
    "zkv.core.client.cache.read_cache": ("CacheStatistics",),
    "zkv.core.client.changefeeds.changefeed": ("Change",),
    "zkv.core.client.codecs.value_codec": ("Codec",),
    "zkv.core.client.operations": ("Receipt",),
    "zkv.core.apps.queues.endings": ("Postpone",),
    "zkv.core.apps.queues.queue": ("DeadLetter", "QueueCounts"),
    "zkv.core.client.quotas": ("TableQuota",),
    "zkv.core.client.scan": ("VersionedRow",),
    "zkv.core.client.spread": ("spread", "spread_splits"),
    "zkv.core.client.tables": ("TableChange", "TableEntry"),
    "zkv.core.apps.tasks.listing": ("ListedJob",),
    "zkv.core.apps.tasks.stored_job": ("JobStatus",),
    "zkv.core.client.transactions.snapshot_requests": ("SnapshotEntry",),
    "zkv.core.client.transactions.transaction": ("Appended",),
    "zkv.core.shardmap.messages": ("MapSnapshot",),
    "zkv.documents.bulk_writes": ("BulkWriteError", "BulkWriteResult"),
    "zkv.documents.errors": ("DocumentError", "InvalidPageToken", "InvalidWatchToken", "UnsupportedArgument"),
    "zkv.documents.methods": ("DeleteResult", "InsertManyResult", "InsertOneResult", "UpdateResult"),
    "zkv.documents.search.excerpts": ("ExcerptPiece",),
    "zkv.documents.store.change_streams.collection_watch": ("DocumentChange",),
    "zkv.documents.store.reading.paging": ("Page",),
    "zkv.testing.local_node": ("LocalClient", "start_local"),
}
_LAZY: Final = {name: (module, name) for module, names in _NAMES.items() for name in names}
_LAZY.update(Entry=(_OPERATIONS, "VersionedValue"), requests=(_OPERATIONS, ""))  # "" stands for the module itself


def __getattr__(name: str) -> object:
    if name not in _LAZY:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    module, attribute = _LAZY[name]
    value: object = import_module(module)
    globals()[name] = value = getattr(value, attribute) if attribute else value
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
