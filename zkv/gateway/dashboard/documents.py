"""Lists, reads and edits the documents of a collection for the console.

The page names a document by the BSON of its `_id`, in hexadecimal. A document's `label`, `preview` and `value` are
Extended JSON, which programs can parse. The page shows `shell_label`, `shell_preview` and `shell_value` instead.
"""

import asyncio
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

from bson import ObjectId
from bson.raw_bson import RawBSONDocument

from zkv.core.formats import tenant_spellings
from zkv.documents.errors import DocumentError
from zkv.documents.store.layout.bson_codec import Document, decode, encode_exactly
from zkv.documents.store.layout.exact_bson import decode_exactly, only_id, single_fields, with_id
from zkv.errors import InvalidRequest, NotPossible, TooLarge
from zkv.gateway.dashboard.document_texts import edited, line_of_value, parsed, text_of_document
from zkv.gateway.dashboard.mongo_commands import RAW, MongoCommands
from zkv.gateway.dashboard.shell_notation import to_shell
from zkv.gateway.dashboard.sources import QUIET_S, Changes, Edit, SearchTime, Shown, changed
from zkv.gateway.dashboard.texts import digest_of, line_of, too_large
from zkv.gateway.http import arguments as a
from zkv.gateway.http import limits

_CONVERTER: Final = ThreadPoolExecutor(1, "zkv-console")  # only one, as each thread competes with the loop for the GIL
_WINDOW: Final = 5_000  # documents that one command of a search without an index reads
_PREVIEW_BYTES: Final = 4_096  # a larger document is not decoded for a list
_PREVIEW_CHARACTERS: Final = 300
_BY_ID: Final = {"hint": "_id_", "sort": {"_id": 1}}
_FROM, _AFTER, _SKIP = "f", "a", "s"  # the first letter of a cursor
_CHANGES: Final = {"insert": "inserted", "update": "updated", "replace": "replaced", "delete": "deleted"}


class Documents:
    """A collection as a `Source`. `namespace` is DATABASE.COLLECTION."""

    def __init__(self, commands: MongoCommands, namespace: str) -> None:
        self._commands = commands
        self._database, self._collection = tenant_spellings.split(namespace)

    async def page(self, search: str, cursor: str | None) -> Shown:
        """List the next documents that match the filter in `search`, with the `cursor` for further ones.

        If no index helps, the search reads the collection in the order of `_id`, a part for each request. Other
        searches, and all in a view or in a collection with a collation, repeat the query and skip the documents of
        earlier pages.
        """
        spec = await _converted(parsed, search) if search.strip() else {}
        if cursor is None:
            cursor = _FROM if await self._reads_all(spec) else f"{_SKIP}0"
        if not cursor.startswith(_SKIP):
            return await self._walk(spec, cursor)
        skip = a.number(cursor[1:], "the cursor") or 0
        found, has_more = await self._find(limits.CONSOLE_PAGE_ITEMS, filter=spec, skip=skip)
        return {"items": [*map(listed, found)], "cursor": f"{_SKIP}{skip + len(found)}" if has_more else None}

    async def item(self, name: str, element: str | None, search: str, cursor: str | None) -> Shown | None:
        """Return one document as Extended JSON, with the digest that an edit needs, or None if it does not exist.

        If the document cannot be edited, `fixed` says why. Of a large document, only the beginning is returned.
        """
        content = await self._read(name, {})
        if content is None:
            return None
        shown = listed(content) | {"seen": digest_of(content)}
        if len(content) > limits.CONSOLE_VALUE_BYTES_MAX:
            shown |= {"value": await _converted(_beginning, content), "fixed": too_large()}
        else:
            shown |= await _converted(_editable, content)
        return shown | {"shell_value": await _converted(to_shell, shown["value"])}

    async def summary(self) -> Shown:
        """Return the stored `count` of the documents, and the ready `indexes`. It reads no document.

        The count of a view is None, because only a run of its pipeline could give it.
        """
        entry = await self._catalogue_entry()
        if entry is None:
            return {"count": 0, "indexes": []}
        if entry["type"] == "view":
            return {"count": None, "indexes": []}
        counted = await self._run({"count": self._collection})
        indexes, _ = await self._commands.first_batch(self._database, {"listIndexes": self._collection})
        return {"count": int(counted["n"]), "indexes": [await _converted(_listed_index, one) for one in indexes]}

    async def edit(self, edit: Edit) -> str:
        """Replace or delete a document in a transaction, and return its name. A `set` without a name inserts one.

        Raises ConditionFailed if the document has changed since the user read it.
        """
        if edit.action == "expire" or (edit.ttl, edit.type, edit.element) != (None, None, None):
            raise InvalidRequest("a document has no TTL, type or element")
        if not edit.name and edit.action == "set":
            return await self._insert(edit.value)
        spec = {"_id": {"$eq": _id_of(edit.name)}}
        async with self._commands.transaction() as fields:
            content = await self._read(edit.name, {**fields, "startTransaction": True})
            edit.require_seen(digest_of(content))
            if content is None:
                raise changed("was deleted")
            if edit.action == "delete":
                await self._run({"delete": self._collection, "deletes": [{"q": spec, "limit": 1}], **fields})
            else:
                new = RawBSONDocument(await _converted(_replacement, content, edit.value))
                await self._run({"update": self._collection, "updates": [{"q": spec, "u": new}], **fields})
        return edit.name

    async def changes(self, search: str) -> Changes:
        """Yield batches from the collection's change stream. A change names its document, and lacks the content.

        Raises InvalidRequest if `search` is not empty, and NotPossible when the collection is dropped or renamed.
        """
        if search:
            raise InvalidRequest("the changes of a collection take no filter")
        pipeline = [{"$changeStream": {}}, {"$project": {"operationType": 1, "documentKey": 1}}]
        cursor = (await self._run({"aggregate": self._collection, "pipeline": pipeline, "cursor": {}}))["cursor"]
        cursor_id, batch = cursor["id"], cursor["firstBatch"]
        more = {
            "getMore": cursor_id,
            "collection": self._collection,
            "batchSize": 500,
            "maxTimeMS": int(QUIET_S * 1000),
        }
        try:
            yield []
            while cursor["id"]:
                yield [_change(event) for event in batch if "documentKey" in event]
                cursor = (await self._run(more))["cursor"]
                batch = cursor["nextBatch"]
        finally:
            self._commands.close_cursor(cursor_id)
        raise NotPossible("the collection was dropped or renamed")

    async def _run(self, command: Mapping[str, Any]) -> Mapping[str, Any]:
        return await self._commands(self._database, command)

    async def _find(self, count: int, **options: Any) -> tuple[list[bytes], bool]:
        """Run a `find` with these options. Returns up to `count` documents as BSON, and whether more can match."""
        limit = {"limit": count + 1, "batchSize": count + 2, "maxTimeMS": int(limits.CONSOLE_QUERY_S_MAX * 1_000)}
        found, is_cut = await self._commands.first_batch(self._database, {"find": self._collection, **limit, **options})
        return found[:count], is_cut or len(found) > count

    async def _read(self, name: str, fields: Mapping[str, Any]) -> bytes | None:
        command = {"find": self._collection, "filter": {"_id": {"$eq": _id_of(name)}}, "limit": 1, **fields}
        found, _ = await self._commands.first_batch(self._database, command)
        return found[0] if found else None

    async def _insert(self, text: str) -> str:
        content = await _converted(_new_content, text)
        async with self._commands.transaction() as fields:  # so that an error says whether it took effect
            insert = {"insert": self._collection, "documents": [RawBSONDocument(content)]}
            await self._run({**insert, **fields, "startTransaction": True})
        return only_id(content).hex()

    async def _reads_all(self, spec: Document) -> bool:
        """Whether a query would read the collection without an index, and can do that in parts by `_id`."""
        explained = await self._run(
            {"explain": {"find": self._collection, "filter": spec}, "verbosity": "queryPlanner"}
        )
        if explained.get("queryPlanner", {}).get("winningPlan", {}).get("stage") != "COLLSCAN":
            return False
        entry = await self._catalogue_entry()
        return entry is not None and entry["type"] == "collection" and "collation" not in entry["options"]

    async def _catalogue_entry(self) -> Document | None:
        command = {"listCollections": 1, "filter": {"name": self._collection}}
        found, _ = await self._commands.first_batch(self._database, command)
        return decode(found[0]) if found else None

    async def _walk(self, spec: Document, start: str) -> Shown:
        """Return the next page of a search that has no index, reading in the order of `_id` from the cursor `start`.

        Each step finds the `_id` at the end of the next window of documents, and then the matches within the window.
        The search stops when the page is full or the request's time is over.
        """
        items, time = list[Shown](), SearchTime()
        cursor: str | None = start
        while cursor is not None and len(items) < limits.CONSOLE_PAGE_ITEMS:
            bounds, wanted, end = dict[str, Any](), spec, list[bytes]()
            if cursor[1:]:
                bounds["min"] = {"_id": _id_of(cursor[1:])}
            if cursor.startswith(_AFTER):
                wanted = {"$and": [spec, {"_id": {"$ne": _id_of(cursor[1:])}}]}
            if spec:
                end, _ = await self._find(1, skip=_WINDOW, projection={"_id": 1}, **_BY_ID, **bounds)
            bounds |= {"max": decode(end[0])} if end else {}
            found, has_more = await self._find(
                limits.CONSOLE_PAGE_ITEMS - len(items), filter=wanted, **_BY_ID, **bounds
            )
            items += map(listed, found)
            cursor = _AFTER + only_id(found[-1]).hex() if has_more else _FROM + end[0].hex() if end else None
            if time.is_over:
                break
        return {"items": items, "cursor": cursor}


def listed(content: bytes) -> Shown:
    """Return a document's entry in a list: its name, label and size, and a preview unless it is large.

    A document of a view can lack an `_id`; then it has no name.
    """
    shown: Shown = {"label": "no _id", "bytes": len(content)}
    if len(content) <= _PREVIEW_BYTES:
        text = line_of_value({name: value for name, value in decode(content).items() if name != "_id"})
        shown["preview"] = _preview(text)
        shown["shell_preview"] = _preview(to_shell(text[: 2 * _PREVIEW_CHARACTERS]))  # it shrinks by less than half
    try:
        return shown | named(only_id(content))
    except DocumentError:
        return shown


def named(identity: bytes) -> Shown:
    """From the BSON of `{_id: ...}`, return a document's `name`, which is that BSON in hex, and its labels."""
    value = decode(identity)["_id"]
    line = line_of_value(value)
    label = str(value) if isinstance(value, ObjectId) else line
    return {"name": identity.hex(), "label": label, "shell_label": to_shell(line)}


def _preview(text: str) -> str:
    return text if len(text) <= _PREVIEW_CHARACTERS else f"{text[:_PREVIEW_CHARACTERS]}…"


def _listed_index(content: bytes) -> Shown:
    """Convert an entry of `listIndexes` into texts: its `name`, its `key`, and one for each of its `options`."""
    index = decode(content)
    options = [
        name if value is True else f"{name}: {to_shell(line_of_value(value))}"
        for name, value in index.items()
        if name not in ("v", "name", "key")
    ]
    return {"name": line_of(index["name"].encode()), "key": to_shell(line_of_value(index["key"])), "options": options}


def _id_of(name: str) -> Any:
    try:
        return decode(bytes.fromhex(name))["_id"]
    except (ValueError, KeyError, DocumentError) as error:
        raise InvalidRequest("this names no document", advice="use a name or cursor of a list") from error


async def _converted[T](convert: Callable[..., T], *arguments: object) -> T:
    """Run `convert`, a conversion between text and BSON, in the console's single thread, and return its result.

    The event loop stays free meanwhile.
    """
    return await asyncio.get_running_loop().run_in_executor(_CONVERTER, convert, *arguments)


def _new_content(text: str) -> bytes:
    document = parsed(text)
    return encode_exactly(document) if "_id" in document else with_id(encode_exactly(document), ObjectId())


def _beginning(content: bytes) -> str:
    """Return the text of the first fields of a large document, up to about CONSOLE_SHOWN_BYTES.

    A field that does not fit is shown only by its size, because it would take long to convert.
    """
    lines, left = ["{"], limits.CONSOLE_SHOWN_BYTES
    for name, part in single_fields(content):
        text = line_of_value(decode(part)[name]) if len(part) <= left else f"… {len(part)} bytes"
        lines.append(f"  {line_of_value(name[:_PREVIEW_CHARACTERS])}: {text},")
        left -= len(lines[-1])
        if left <= 0:
            break
    return "\n".join(lines)


def _editable(content: bytes) -> Shown:
    text = text_of_document(content)
    if not _is_kept(content):
        return {"value": text, "fixed": "JSON cannot express this document: it has a field name twice."}
    return {"value": text}


def _is_kept(content: bytes) -> bool:
    """Whether JSON can express the document: no object in it has a field name twice."""

    def is_plain(value: Any) -> bool:
        if isinstance(value, dict):
            return all(type(name) is str and is_plain(part) for name, part in value.items())
        return not isinstance(value, list) or all(map(is_plain, value))

    return is_plain(decode_exactly(content))


def _replacement(content: bytes, text: str) -> bytes:
    if len(content) > limits.CONSOLE_VALUE_BYTES_MAX:
        raise TooLarge(f"the console edits documents of up to {limits.CONSOLE_VALUE_BYTES_MAX} bytes")
    if not _is_kept(content):
        raise InvalidRequest("JSON cannot express this document: it has a field name twice")
    new = edited(content, text)
    if any(name.startswith("$") for name in RawBSONDocument(new, RAW)):  # the update would take it for an operator
        raise InvalidRequest("the name of a field at the top cannot begin with $", advice="give the whole document")
    return new


def _change(event: Mapping[str, Any]) -> Shown:
    return named(only_id(bytes(event["documentKey"].raw))) | {"change": _CHANGES.get(event["operationType"], "written")}
