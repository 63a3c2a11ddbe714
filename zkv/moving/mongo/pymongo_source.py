"""Reads a MongoDB server through pymongo. It never writes there, and no error message contains the password."""

import warnings
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import islice
from typing import Any, Final
from urllib.parse import unquote

import pymongo
from bson import Binary, Timestamp
from bson.binary import UUID_SUBTYPE
from bson.codec_options import CodecOptions, DatetimeConversion
from bson.raw_bson import RawBSONDocument
from pymongo.change_stream import ChangeStream
from pymongo.command_cursor import CommandCursor
from pymongo.database import Database
from pymongo.errors import ConnectionFailure, OperationFailure, PyMongoError

from zkv.documents.errors import Code
from zkv.documents.store.layout.bson_codec import Document, decode
from zkv.documents.store.layout.exact_bson import only_id
from zkv.errors import AccessDeniedError, HistoryGone, InvalidRequest, NotPossible, Unavailable, ZkvError
from zkv.moving.mongo.source import VIEW, Changed, Changes, CollectionGone, Definition, Id, definition_of

_RAW: Final = CodecOptions(RawBSONDocument, datetime_conversion=DatetimeConversion.DATETIME_AUTO)
_INTERNAL: Final = ("admin", "config", "local")
_PAGE_DOCUMENTS: Final = 1_000
_PAGE_BYTES: Final = 16 * 1024 * 1024
_WAIT_MS: Final = 200  # for a change
_WIRE_6_0: Final = 17  # from this version on, events have the UUID of their collection, and tell of indexes
_UUID_MISMATCH: Final = 361
_GONE: Final = (_UUID_MISMATCH, Code.NamespaceNotFound, Code.QueryPlanKilled)
_OF_DOCUMENTS: Final = ("insert", "update", "replace", "delete")
_EVENT_FIELDS: Final = {"$project": {"operationType": 1, "collectionUUID": 1, "documentKey": 1}}
_AGAIN: Final = "run the command again to continue"


class Server:
    """Implements `Source` for a URI. It reads the database that the URI names, or all databases.

    `identity` names the hosts and that database, without credentials. `_seen` is the latest cluster time of a goal or
    an event. Each read of documents waits for it, so no read shows an older state than the events before it.
    """

    def __init__(self, uri: str, password: str | None, timeout_s: float) -> None:
        self._client, hosts, self._database = _connect(uri, password, timeout_s)
        self.identity = f"mongodb://{hosts}/{self._database}"
        self._stream: ChangeStream[RawBSONDocument] | None = None
        self._position: Document | None = None  # of the stream
        self._seen = self._goal = Timestamp(0, 0)
        try:
            with _translated():
                hello, build = [self._client.admin.command(name) for name in ("isMaster", "buildInfo")]
        except ZkvError:
            self.close()
            raise
        self._is_router = hello.get("msg") == "isdbgrid"
        # A zkv gateway finds no collection by its UUID, and its resume tokens do not show that a goal is reached.
        self._has_uuids = hello["maxWireVersion"] >= _WIRE_6_0 and "zkv" not in build.get("storageEngines", ())
        self._has_stream = self._has_uuids and (self._is_router or "setName" in hello)

    def close(self) -> None:
        """Close all connections."""
        self._close_stream()
        self._client.close()

    def notes(self) -> list[str]:
        """Return what this import leaves out: users and roles, and the shard keys of a sharded source."""
        return ["users and roles are not imported", *(["shard keys are not imported"] if self._is_router else [])]

    def databases(self) -> list[str]:
        """Return the database of the URI, or else all databases except MongoDB's internal ones."""
        if self._database:
            return [self._database]
        with _translated():
            return [name for name in self._client.list_database_names() if name not in _INTERNAL]

    def definitions(self) -> list[Definition]:
        """List all collections and views. The listing starts again if a collection disappears meanwhile."""
        while True:
            with suppress(CollectionGone), _translated():
                return [one for name in self.databases() for one in self._definitions_in(self._raw(name))]

    def count(self, collection: Definition) -> int:
        """Return the estimated number of documents, or 0 if the collection is gone."""
        database, name = collection.namespace
        with suppress(CollectionGone), _translated():
            return self._client[database][name].estimated_document_count()
        return 0

    def page(self, collection: Definition, after: Id | None) -> list[bytes]:
        """Read the next page of documents in the order of `_id`, after the id `after` or from the start if it is None.

        The page is empty at the end. The query uses `min`, because `$gt` stays within one type of `_id`.
        """
        command: Document = {"sort": {"_id": 1}, "hint": {"_id": 1}, "limit": _PAGE_DOCUMENTS, "singleBatch": True}
        if after is not None:
            command |= {"min": RawBSONDocument(after), "filter": {"_id": {"$ne": _value(after)}}}
        with _translated():
            page = list(self._find(collection, command))
        if self._is_router and page:  # another shard can have the last `_id`, too; the next page then has both
            last = only_id(page[-1])
            return [one for one in page if only_id(one) != last] or page
        return page

    def pages(self, collection: Definition, ids: Sequence[Id] | None = None) -> Iterator[list[bytes]]:
        """Yield the documents with these ids, or all, in pages of bounded size."""
        command = {} if ids is None else {"filter": {"_id": {"$in": list(map(_value, ids))}}}
        page, size = list[bytes](), 0
        with _translated():
            for content in self._find(collection, command):
                page.append(content)
                size += len(content)
                if size >= _PAGE_BYTES or len(page) >= _PAGE_DOCUMENTS:
                    yield page
                    page, size = [], 0
        if page:
            yield page

    def present_position(self) -> Document | None:
        """Make the present cluster time the goal, and return a stream position at that time.

        Returns None if the source has no change stream.
        """
        self.set_goal()
        return {"start_at_operation_time": self._goal} if self._has_stream else None

    def set_goal(self) -> None:
        """Take the source's present cluster time as the goal. Raises NotPossible if the source is not a primary.

        The time comes from `listDatabases`, because a `mongos` asks all shards for it, and so learns their times. A
        source without a change stream gets no goal.
        """
        self._require_primary()
        if self._has_stream:
            with _translated():
                command = {"listDatabases": 1, "nameOnly": True, "authorizedDatabases": True}
                reply = _repeated(lambda: self._client.admin.command(command))
            self._goal = reply["$clusterTime"]["clusterTime"] if self._is_router else reply["operationTime"]
            self._seen = max(self._seen, self._goal)

    def changes(self, position: Document) -> Changes:
        """Read the next batch of change events after `position`.

        The batch ends early with the first event that is later than the cluster time that `set_goal` has taken.
        """
        with _translated():
            if self._stream is None or not self._stream.alive or position != self._position:
                self._close_stream()
                watched = self._client[self._database] if self._database else self._client
                self._stream = watched.watch(
                    [_EVENT_FIELDS],
                    show_expanded_events=True,
                    max_await_time_ms=_WAIT_MS,
                    batch_size=_PAGE_DOCUMENTS,
                    **position,
                )
            stream, events, is_drained = self._stream, list[RawBSONDocument](), False
            for event in islice(iter(lambda: stream.try_next() if stream.alive else None, None), _PAGE_DOCUMENTS):
                events.append(event)
                if _time_of(event["_id"]) > self._goal:
                    break
            else:
                is_drained = len(events) < _PAGE_DOCUMENTS and stream.alive
        token = stream.resume_token
        time = _time_of(token) if token else Timestamp(0, 0)
        self._position = {"start_after": dict(token)} if token else position
        self._seen = max([self._seen, *(_time_of(event["_id"]) for event in events[-1:])])
        documents = [
            Changed(bytes(event["collectionUUID"]), only_id(bytes(event["documentKey"].raw)), kind == "insert")
            for event in events
            if (kind := event["operationType"]) in _OF_DOCUMENTS
        ]
        # Several events can share one time. A router holds them back until all shards have passed it.
        has_reached_goal = time > self._goal or (time == self._goal and is_drained and not self._is_router)
        return Changes(documents, len(documents) < len(events), self._position, has_reached_goal)

    def _require_primary(self) -> None:
        """Refuse a secondary, which can lack recent writes. pymongo would read one with `directConnection`."""
        with _translated():
            hello = _repeated(lambda: self._client.admin.command("isMaster"))
        if not hello["ismaster"]:
            advice = "remove directConnection from the URI, or name the primary"
            raise NotPossible("the source is not the primary of its replica set, and can lack writes", advice=advice)

    def _close_stream(self) -> None:
        if self._stream is not None:
            self._stream.close()

    def _raw(self, database: str) -> Database[RawBSONDocument]:
        return self._client.get_database(database, codec_options=_RAW)

    def _definitions_in(self, database: Database[RawBSONDocument]) -> Iterator[Definition]:
        def read(command: str, value: object = 1) -> list[Document]:
            return [decode(bytes(one.raw)) for one in _cursor(database, {command: value})]

        for listed in read("listCollections"):
            name = listed["name"]
            if name != "system.views" and not name.startswith("system.buckets."):  # parts of other entries
                yield definition_of(database.name, listed, [] if listed["type"] == VIEW else read("listIndexes", name))

    def _find(self, collection: Definition, fields: Document) -> Iterator[bytes]:
        """Yield the documents of a `find`.

        If the source has a stream, it reads majority-committed data from `_seen` on.
        """
        database, name = collection.namespace
        command = {"find": name, "batchSize": _PAGE_DOCUMENTS, **fields}
        if self._has_uuids and len(collection.key) == 16:
            command["collectionUUID"] = Binary(collection.key, UUID_SUBTYPE)
        if self._seen.time:
            command["readConcern"] = {"level": "majority", "afterClusterTime": self._seen}
        with _cursor(self._raw(database), command) as cursor:
            yield from (bytes(one.raw) for one in cursor)


def _connect(uri: str, password: str | None, timeout_s: float) -> tuple[pymongo.MongoClient[RawBSONDocument], str, str]:
    """Create a pymongo client for the URI, and return it with the sorted hosts and the database, or "" for all.

    `password` is used if the URI has a user without one. An invalid URI raises InvalidRequest without the parser's
    message, which can quote a password.
    """
    advice = "see MongoDB's format of connection strings; percent-encode : / ? # @ % in names and passwords"
    refusal = InvalidRequest("the URI of the source is not valid, or its host is unknown", advice=advice)
    authority, _, rest = uri.partition("://")[2].replace("?", "/?", 1).partition("/")
    if "@" in rest:
        raise refusal
    login, _, hosts = authority.rpartition("@")
    further: dict[str, Any] = {"password": password} if password and login and ":" not in login else {}
    if "serverselectiontimeoutms" not in rest.lower():
        further["serverSelectionTimeoutMS"] = max(1, round(timeout_s * 1_000))
    try:
        with warnings.catch_warnings(action="error", category=UserWarning):  # of an option that would be dropped
            client = pymongo.MongoClient(
                uri,
                document_class=RawBSONDocument,
                readPreference="primary",
                datetime_conversion="DATETIME_AUTO",
                **further,
            )
    except PyMongoError, ValueError, TypeError, OSError, UserWarning:
        raise refusal from None
    database = unquote(rest.partition("?")[0].rstrip("/"))
    return client, ",".join(sorted(hosts.lower().split(","))), "" if database == "admin" else database


@contextmanager
def _translated() -> Iterator[None]:
    """Raise ZkvError or CollectionGone in place of pymongo's errors."""
    try:
        yield
    except OperationFailure as error:
        what = (error.details or {}).get("errmsg", str(error))
        if error.code in _GONE:
            raise CollectionGone from None
        if error.code in (Code.ChangeStreamHistoryLost, Code.ChangeStreamFatalError):
            advice = "enlarge the oplog, and add --replace to import everything again"
            raise HistoryGone(
                "the oplog of the source no longer has the changes since the last run", advice=advice
            ) from None
        if error.code in (Code.Unauthorized, Code.AuthenticationFailed):
            advice = "check the user, the password and authSource; the user needs the role read or readAnyDatabase"
            raise AccessDeniedError(f"the source refuses: {what}", advice=advice) from None
        raise ZkvError(f"the source reports: {what}", advice=_AGAIN) from None
    except PyMongoError as error:
        what = str(error).partition(" (configured timeouts")[0].partition(", Timeout: ")[0]
        raise Unavailable(f"the source cannot be reached: {what}", advice=f"check the URI; {_AGAIN}") from None


def _cursor(database: Database[RawBSONDocument], command: Document) -> CommandCursor[RawBSONDocument]:
    return _repeated(lambda: database.cursor_command(command, codec_options=_RAW))


def _repeated[T](read: Callable[[], T]) -> T:
    """Call `read`, and once more after a connection failure, because pymongo does not retry generic commands.

    After a failover, the second attempt waits for the new primary.
    """
    try:
        return read()
    except ConnectionFailure:
        return read()


def _value(identity: Id) -> Any:
    return RawBSONDocument(identity, _RAW)["_id"]


def _time_of(token: Any) -> Timestamp:
    """Return the cluster time in a resume token, whose hexadecimal text has it after one type byte."""
    text = token["_data"]
    return Timestamp(int(text[2:10], 16), int(text[10:18], 16))
