"""MongoDB clients that write and read a collection while its indexes are built and dropped."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Final

from zkv.lab.loads.driver import Document, Refused
from zkv.lab.loads.load import Step, expect, persist
from zkv.lab.loads.mongo_load import MongoLoad, create_indexes, update

_FIXED: Final = [f"fixed{number}" for number in range(8)]  # documents that exist all the time
_CHANGING: Final = 10
_NOT_FOUND, _DUPLICATE, _BUILD_ABORTED = 27, 11000, 276


@contextmanager
def allowed(*codes: int) -> Iterator[None]:
    """Ignore a Refused with one of these MongoDB error codes: it ends the block. Other errors are raised."""
    try:
        yield
    except Refused as error:
        if error.code not in codes:
            raise


class Indexes(MongoLoad):
    """Builds and drops indexes while clients write.

    Cursors and `update_many` use an index that is never dropped, and must find each document once. In the end, each
    listed index must agree with a scan.
    """

    name = "mongo indexes"

    async def prepare(self) -> None:
        """Create the index and the documents that exist all the time."""
        await self.command(create_indexes("users", "kind"))
        for name in _FIXED:
            fields = {"kind": "fixed", "email": name, "tags": "x", "marks": []}
            await self.command(update("users", {"_id": name}, {"$setOnInsert": fields}, upsert=True))

    def steps(self) -> Sequence[Step]:
        """Return the steps of two writers, two clients that change indexes, and a reader."""
        return [self._write, self._write, self._change_indexes, self._change_indexes, self._use_cursor]

    async def _write(self) -> None:
        rng, where = self.rng, {"_id": self.rng.randrange(_CHANGING)}
        tags = rng.choice(["x", rng.sample("uvwxyz", 2)])
        fields = {"kind": "changing", "email": f"mail{rng.randrange(3 * _CHANGING)}", "tags": tags}
        delete = {"delete": "users", "deletes": [{"q": where, "limit": 1}]}
        upsert = update("users", where, {"$set": fields | {"text": self.padded("") * 4}}, upsert=True)
        with allowed(_DUPLICATE):
            await self.write(delete if rng.random() < 0.35 else upsert)

    async def _change_indexes(self) -> None:
        fields = self.rng.sample(("email", "tags", "marks"), self.rng.choice((1, 1, 2)))
        drop = {"dropIndexes": "users", "index": fields[0]}
        with allowed(_NOT_FOUND, _DUPLICATE, _BUILD_ABORTED):
            await self.command(drop if self.rng.random() < 0.4 else create_indexes("users", *fields, unique="email"))

    async def _use_cursor(self) -> None:
        if self.rng.random() < 0.2:
            await validate(self, "users")
        where, mark = {"kind": "fixed"}, self.unique()
        is_marked = self.rng.random() < 0.3
        if is_marked:
            change = {"$push": {"marks": {"$each": [mark], "$slice": -3}}}
            reply = await self.command(update("users", where, change, multi=True))
            expect(reply["nModified"], len(_FIXED), "the number of documents changed by update_many")
        found = await self.read({"find": "users", "filter": where, "batchSize": 2})
        expect(sorted(document["_id"] for document in found), _FIXED, "a cursor")
        for document in found:
            expect(len(set(document["marks"])), len(document["marks"]), f"the number of different marks of {document}")

    async def check(self) -> None:
        """Compare each index with the documents."""
        await persist(partial(check_indexes, self, "users"))


async def validate(load: MongoLoad, collection: str) -> None:
    """Let a gateway compare the indexes with the documents, also while clients write. Raises WrongReply."""
    report = await load.command({"validate": collection})
    expect(report["errors"], [], f"the errors that validate finds in {collection}")


async def check_indexes(load: MongoLoad, collection: str) -> None:
    """Validate the collection, and compare each ascending index except `_id_` with a scan. Raises WrongReply.

    No client may write meanwhile, and the first field of each index must hold strings.
    """
    await validate(load, collection)
    indexes = list(filter(_is_ordinary, await load.read({"listIndexes": collection})))
    documents = await load.read({"find": collection})
    for index in [index for index in indexes if index["name"] != "_id_" and set(index["key"].values()) == {1}]:
        field, *later = index["key"]
        ids: dict[str, list[str]] = {}
        for document in documents:
            for value in _values(document, field):
                ids.setdefault(value, []).append(str(document["_id"]))
        if index.get("unique") and not later:
            expect([value for value in ids if len(ids[value]) > 1], [], f"the duplicates in the unique index {field}")
        find = {"find": collection, "filter": {field: {"$gte": ""}}, "hint": index["name"]}
        found = sorted(str(document["_id"]) for document in await load.read(find))
        expect(
            found,
            sorted({identity for some in ids.values() for identity in some}),
            f"the index {field} of {collection}",
        )


def _is_ordinary(index: Document) -> bool:
    """Whether the index is neither a text nor a wildcard index. Only `validate` can check those two kinds."""
    return "weights" not in index and not any(path.endswith("$**") for path in index["key"])


def _values(document: Document, field: str) -> list[str]:
    value = document.get(field, [])
    return list(dict.fromkeys(value)) if isinstance(value, list) else [value]
