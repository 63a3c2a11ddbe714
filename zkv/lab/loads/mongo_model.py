"""One MongoDB client that sends each command to a random gateway, and compares each reply with a model.

So every gateway keeps documents and catalogue entries that another one has changed, dropped or restored since. After a
command with an unknown effect, the client continues with a new collection.
"""

import asyncio
from collections.abc import Awaitable, Sequence
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, field
from functools import partial
from operator import itemgetter
from random import Random
from typing import Any, Final

from zkv.documents.store.layout.keys import TABLE
from zkv.documents.store.operations.restores import SavedRow
from zkv.errors import ZkvError
from zkv.lab.loads.backups import backup, restore
from zkv.lab.loads.driver import Document, Driver, Refused, Unanswered
from zkv.lab.loads.load import Scale, Step, expect
from zkv.lab.loads.mongo_load import MongoLoad, all_of, count, create_indexes, update

_IDS: Final = 6
_RESTORE_S: Final = 0.4  # about the time that a restore takes
_BAD_HINT, _NO_COLLECTION, _NO_INDEX, _KILLED, _DUPLICATE = 2, 26, 27, 175, 11000


@dataclass(slots=True)
class _Collection:
    """The model of a collection. Its index `email`, if it exists, is unique."""

    exists: bool = False
    documents: dict[int, Document] = field(default_factory=dict)
    indexes: list[str] = field(default_factory=list)

    def refuses(self, document: Document) -> bool:
        others = [other["email"] for other in self.documents.values() if other["_id"] != document["_id"]]
        return "email" in self.indexes and document["email"] in others


class Model(MongoLoad):
    """One client that compares the reply to each MongoDB command with a model of its collection."""

    name = "mongo model"

    def __init__(self, driver: Driver, rng: Random, scale: Scale) -> None:
        super().__init__(driver, rng, scale)
        self._may_restore = scale.may_restore
        self.hasty_share *= not scale.may_restore  # after a restore, a late attempt is a new write
        self._begin()

    def _begin(self) -> None:
        self._collection = f"model_{self.unique()}"
        self._model = _Collection()
        self._saved: tuple[_Collection, list[SavedRow]] | None = None

    def steps(self) -> Sequence[Step]:
        """Return the step of the only client."""
        return [self._step]

    async def _step(self) -> None:
        actions = {self._insert: 8, self._update: 6, self._change_and_back: 2, self._delete: 2, self._find: 6}
        actions |= {self._create_indexes: 3, self._drop_index: 1, self._list_indexes: 2, self._drop: 1, self._out: 1}
        actions |= {self._join: 2, self._read_view: 2, self._find_any: 3, self._create_compound: 1}
        actions |= {self._restore: 2 * self._may_restore}
        try:
            for action in self.rng.choices([*actions], [*actions.values()], k=4):
                await action()
        except (Unanswered, ZkvError) as error:
            self._may_restore = False  # a backup needs a table that does not change
            self._begin()
            raise Unanswered(str(error)) from error

    async def _expect(self, call: Awaitable[Any], code: int, what: object) -> Any:
        """Await a call that must fail with this error code, or succeed if `code` is 0. Return its result or None."""
        try:
            result = await call
        except Refused as error:
            if error.code != code:
                raise
            return None
        expect(0, code, f"as its error code, {what}")
        return result

    def _document(self, number: int) -> Document:
        email, state = f"mail{self.rng.randrange(2 * _IDS)}", self.rng.choice(("idle", "failed"))
        return {"_id": number, "email": email, "state": state, "text": self.padded("") * 4}

    async def _insert(self) -> None:
        model, new = self._model, self._document(self.rng.randrange(_IDS))
        code = _DUPLICATE if new["_id"] in model.documents or model.refuses(new) else 0
        await self._expect(self.write({"insert": self._collection, "documents": [new]}), code, f"the insert of {new}")
        if not code:
            model.documents[new["_id"]], model.exists = new, True

    async def _update(self) -> None:
        model, number = self._model, self.rng.randrange(_IDS)
        old, name = model.documents.get(number), self.rng.choice(("email", "state", "state"))
        change = {name: self._document(number)[name]}
        command = update(self._collection, {"_id": number}, {"$set": change})
        code = _DUPLICATE if old and model.refuses(old | change) else 0
        is_alone = self.rng.random() < 0.7
        call = self.write(command) if is_alone else self.transact(lambda session: session.command(command))
        if (reply := await self._expect(call, code, command)) is not None:
            expect((reply["n"], reply["nModified"]), (bool(old), bool(old and old | change != old)), command)
            model.documents |= {number: old | change} if old else {}

    async def _change_and_back(self) -> None:
        """Set a document's state to "busy" and then "idle" in one command, and check the count of changes.

        Together, the two updates can leave the document as a gateway has cached it.
        """
        number = self.rng.randrange(_IDS)
        updates = [{"q": {"_id": number}, "u": {"$set": {"state": state}}} for state in ("busy", "idle")]
        reply = await self.write({"update": self._collection, "updates": updates})
        expect(reply["nModified"], 2 * (number in self._model.documents), updates)
        self._model.documents.get(number, {})["state"] = "idle"

    async def _delete(self) -> None:
        number = self.rng.randrange(_IDS)
        reply = await self.write({"delete": self._collection, "deletes": [{"q": {"_id": number}, "limit": 1}]})
        expect(reply["n"], int(self._model.documents.pop(number, None) is not None), f"the delete of {number}")

    async def _find(self) -> None:
        model, like = self._model, self._document(self.rng.randrange(_IDS))
        name = self.rng.choice(("_id", "email", "state", ""))
        if not name:
            groups = await self.read(count(self._collection))
            expect(sum(group["n"] for group in groups), len(model.documents), "a count")
            return
        command: Document = {"find": self._collection, "filter": {name: like[name]}}
        command |= {"hint": name} if name != "_id" and model.exists and self.rng.random() < 0.5 else {}
        code = _BAD_HINT if "hint" in command and name not in model.indexes else 0
        if (found := await self._expect(self.read(command), code, command)) is not None:
            wanted = {number: document for number, document in model.documents.items() if document[name] == like[name]}
            expect(({document["_id"]: document for document in found}, len(found)), (wanted, len(wanted)), command)

    async def _find_any(self) -> None:
        """Sort or count the documents of an `$in` or `$or`. With the compound index, a sort merges its scans."""
        likes = [self._document(self.rng.randrange(_IDS)) for _ in range(3)]
        names = self.rng.choice([("email",) * 3, ("state",) * 3, ("email", "state"), ("_id", "email")])
        pairs = [(name, like[name]) for name, like in zip(names, likes, strict=False)]
        spec: Document = {"$or": [dict([pair]) for pair in pairs]}
        if len(set(names)) == 1 and self.rng.random() < 0.5:
            spec = {names[0]: {"$in": [value for _, value in pairs]}}
        wanted = [
            document for document in self._model.documents.values() if any(pair in document.items() for pair in pairs)
        ]
        if self.rng.random() < 0.3:
            command: Document = {"count": self._collection, "query": spec}
            expect((await self.command(command))["n"], len(wanted), command)
            return
        fields, direction = self.rng.choice([("_id",), ("email", "_id")]), self.rng.choice((1, -1))
        wanted.sort(key=itemgetter(*fields), reverse=direction < 0)
        command = {"find": self._collection, "filter": spec, "sort": dict.fromkeys(fields, direction), "batchSize": 2}
        expect(await self.read(command), wanted, command)

    async def _create_compound(self) -> None:
        index = {"key": {"state": 1, "email": 1}, "name": "state_email"}
        await self.command({"createIndexes": self._collection, "indexes": [index]})
        self._model.indexes, self._model.exists = sorted({*self._model.indexes, "state_email"}), True

    async def _join(self) -> None:
        """Join the collection with itself, and sort the groups. With small limits, each of these stages spills."""
        field, documents = self.rng.choice(("email", "state")), self._model.documents.values()
        join = {"from": self._collection, "localField": field, "foreignField": field, "as": "alike"}
        group = {"_id": "$alike._id", "ids": {"$push": "$_id"}}
        pipeline = [{"$lookup": join}, {"$unwind": "$alike"}, {"$sort": {"_id": -1}}, {"$group": group}]
        found = await self.read({"aggregate": self._collection, "pipeline": pipeline, "cursor": {"batchSize": 2}})
        wanted = [
            (
                document["_id"],
                sorted((other["_id"] for other in documents if other[field] == document[field]), reverse=True),
            )
            for document in documents
        ]
        expect(sorted((document["_id"], document["ids"]) for document in found), sorted(wanted), pipeline)

    async def _read_view(self) -> None:
        """Replace the view with a new one, and compare it with the model through a random gateway.

        Sometimes a collection briefly takes the name of the view in between.
        """
        name, state = f"{self._collection}_view", self.rng.choice(("idle", "failed"))
        await self.command({"drop": name})
        if self.rng.random() < 0.3:
            await self.write({"insert": name, "documents": [{"_id": -1}]})
            await self.command({"drop": name})
        await self.command({"create": name, "viewOn": self._collection, "pipeline": [{"$match": {"state": state}}]})
        wanted = [document for _, document in sorted(self._model.documents.items()) if document["state"] == state]
        expect(await self.read({"find": name, "sort": {"_id": 1}}), wanted, f"the view of {state}")

    async def _create_indexes(self) -> None:
        model, fields = self._model, self.rng.sample(("email", "state"), self.rng.randint(1, 2))
        emails = [document["email"] for document in model.documents.values()]
        code = _DUPLICATE if "email" in fields and len(set(emails)) < len(emails) else 0
        command = create_indexes(self._collection, *fields, unique="email")
        await self._expect(self.command(command), code, command)
        if not code:
            model.indexes, model.exists = sorted({*model.indexes, *fields}), True

    async def _drop_index(self) -> None:
        model, name = self._model, self.rng.choice(("email", "state"))
        code = 0 if name in model.indexes else _NO_INDEX if model.exists else _NO_COLLECTION
        await self._expect(self.command({"dropIndexes": self._collection, "index": name}), code, f"dropIndexes {name}")
        model.indexes = [other for other in model.indexes if other != name]

    async def _list_indexes(self) -> None:
        code = 0 if self._model.exists else _NO_COLLECTION
        if (found := await self._expect(self.read({"listIndexes": self._collection}), code, "listIndexes")) is not None:
            expect(sorted(index["name"] for index in found), ["_id_", *self._model.indexes], "listIndexes")

    async def _drop(self) -> None:
        await self._beside_cursor({"drop": self._collection})
        self._model = _Collection()

    async def _out(self) -> None:
        if self._model.exists:
            pipeline = [{"$match": {}}, {"$out": self._collection}]
            await self._beside_cursor({"aggregate": self._collection, "pipeline": pipeline, "cursor": {}})

    async def _beside_cursor(self, command: Document) -> None:
        """Send a command that drops or replaces the collection while a cursor on it is open.

        The cursor must then return all documents, or fail as killed.
        """
        async with self.session() as session:
            opened = await session.command({"find": self._collection, "batchSize": 1})
            await self.command(command)
            try:
                found = await all_of(session, opened, batch=1)
            except Refused as error:
                expect(error.code, _KILLED, f"as its error code, a cursor beside {command}")
            else:
                expect(
                    sorted(document["_id"] for document in found),
                    sorted(self._model.documents),
                    f"a cursor beside {command}",
                )

    async def _restore(self) -> None:
        if self._saved is None or self.rng.random() < 0.3:
            self._saved = deepcopy(self._model), await backup(self.driver.client, TABLE)
        else:
            self._model = deepcopy(self._saved[0])
            await self.together([partial(restore, self.driver.client, TABLE, self._saved[1]), self._create_meanwhile])

    async def _create_meanwhile(self) -> None:
        """Create and read the collection during its restore, as an application's first insert would create it.

        It does nothing if the backup lacks the collection, and ignores a refusal.
        """
        if self._model.exists:
            await asyncio.sleep(self.rng.random() * _RESTORE_S)
            with suppress(Refused):
                await self.command({"create": self._collection})
                await self.read({"find": self._collection})
