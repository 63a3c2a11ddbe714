"""The use "documents": a sharded and a plain collection with unique indexes, and transactions across both.

Each family of keys (see `use.py`) has two ids and two emails. A third collection name takes part in renames. After a
collection is gone, writes create it again, and one client shards and indexes it meanwhile. `Mirror` follows a
collection of its own through the same events, and `Orders` commits documents together with rows and jobs.
"""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from random import Random
from typing import Final

from zkv.client.documents.blocking import environment
from zkv.client.runners import run_async
from zkv.core.client import admin
from zkv.documents.errors import Code
from zkv.documents.store.catalogue.access_rights import ALL_RIGHTS
from zkv.documents.store.catalogue.catalogue import Catalogue
from zkv.documents.store.layout import keys
from zkv.documents.store.operations.restores import SavedRow
from zkv.errors import Effect, ZkvError
from zkv.lab.loads.backups import restore
from zkv.lab.loads.driver import DATABASE, Document, Driver, MongoSession, Refused, Unanswered
from zkv.lab.loads.load import Scale, Step, persist
from zkv.lab.loads.mongo_indexes import allowed, check_indexes
from zkv.lab.loads.mongo_load import MongoLoad, all_of, create_indexes, update
from zkv.lab.sim.backups import State as Rows
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.coverage import Place, Shard
from zkv.lab.sim.crossed.gateways import document_model as model
from zkv.lab.sim.crossed.gateways.document_model import User
from zkv.lab.sim.crossed.gateways.mirror import Mirror
from zkv.lab.sim.crossed.gateways.orders import ROWS, ROWS_TABLE, Orders
from zkv.lab.sim.crossed.gateways.use import Family, Use
from zkv.lab.sim.crossed.scene import Loss, Scene, Table
from zkv.testing.checkers.model_order import Change, Operation, emptying, removal

_SHARDED, _PLAIN, _SPARE = _COLLECTIONS = ("users", "archive", "spare")
_RENAMES: Final = ((_SHARDED, _SPARE), (_SHARDED, _PLAIN), (_PLAIN, _SHARDED), (_PLAIN, _SPARE))
_QUOTAS_BYTES: Final = (1, 3_000)
_HASTY_SEEDS: Final = 0.3
_MOVES_BY_EMAIL: Final = 0.15  # few, because such a query scans all 16 buckets


class Documents(Use, MongoLoad):
    """Writes, moves and reads documents in two collections, and records each command for the model."""

    name = matrix.DOCUMENTS

    def __init__(self, driver: Driver, rng: Random, scale: Scale, scene: Scene) -> None:
        super().__init__(driver, rng, scale, scene)
        # A drop of the table also drops the outcomes of sessions, so a late first attempt would take effect again.
        self.hasty_share = MongoLoad.hasty_share if rng.random() < _HASTY_SEEDS else 0
        self._borders: list[bytes] = []  # between buckets of the sharded collection
        self._places: dict[str, list[Place]] = {}  # the first and the last bucket of each collection
        self._indexed_ns: int | None = None  # since when the collections have their shards and indexes
        self._retryable: list[Operation] = []
        self._mirror = Mirror(self, scene)
        self._orders = Orders(self, scene)

    def tables(self) -> dict[str, Table]:
        """Return the tables. That of the documents begins with one shard, which is cheaper than a gateway's eight."""
        creation = partial(admin.create_table, keys.TABLE, partitioner="range", delimiter=keys.DELIMITER)
        excluded = (matrix.EVICTION, matrix.DROP) if self.hasty_share else (matrix.EVICTION,)
        tables = [(keys.TABLE, Table(creation, self._borders, _QUOTAS_BYTES, excluded)), (ROWS, ROWS_TABLE)]
        self.scene.world.rng("order of tables").shuffle(tables)  # they are created in this order
        return dict(tables)

    async def prepare(self) -> None:
        """Shard and index the collections, split their table, and begin the mirror."""
        await self._index()
        await self.driver.client.split_table(keys.TABLE, self._borders[0])
        await self._mirror.begin()

    def steps(self) -> Sequence[Step]:
        """Return the step of each of seven clients, which write, audit, move, index, change the mirror, and order."""
        return [
            self._write,
            self._write,
            self._audit,
            self._move,
            self._index,
            self._change_mirrored,
            self._orders.step,
        ]

    async def _change_mirrored(self) -> None:
        with _passing("unknown"):
            await self._mirror.step()

    async def _index(self) -> None:
        """Shard one collection and index both, unless that is done and no event may have removed one since.

        It also looks up where their rows are stored. Raises Unanswered; the next call then tries again.
        """
        if self._indexed_ns is not None and not self.scene.has_loss(keys.TABLE, self._indexed_ns):
            return
        self._indexed_ns = self.scene.now_ns()
        try:
            with self._using(_SHARDED, _PLAIN), _passing("unknown"):
                await self._shard()
                for collection in (_SHARDED, _PLAIN):
                    await self._create_index(collection)
                await self._locate()
        except (Unanswered, ZkvError) as error:
            self._indexed_ns = None
            raise Unanswered(str(error)) from error

    async def _shard(self) -> None:
        """Shard the collection. If it already has documents, first create the index that its shard key needs."""
        with allowed(Code.InvalidOptions):
            await self.shard(_SHARDED)
            return
        await self.command({"createIndexes": _SHARDED, "indexes": [{"key": {"_id": "hashed"}, "name": "_id_hashed"}]})
        with allowed(Code.InvalidOptions):
            await self.shard(_SHARDED)

    async def _create_index(self, collection: str) -> None:
        """Build the unique index on the emails, and record that for the model.

        If clients have written duplicates while the index was missing, the refusal is ignored.
        """
        began_ns = self.scene.now_ns()
        with allowed(Code.DuplicateKey):
            await self.command(create_indexes(collection, "email", unique="email"))
            text = f"the unique index of {collection} was built"
            self.shared.append(Operation(text, model.indexed(collection), began_ns, self.scene.now_ns(), "done"))

    async def _locate(self) -> None:
        for listed in await run_async(self.driver.client.ask, Catalogue(environment, ALL_RIGHTS).all_names()):
            name = listed.namespace.collection
            self._places[name] = [Place(keys.TABLE, listed.prefixes[end]) for end in (0, -1)]
            if name == _SHARDED:
                self._borders[:] = [listed.id + digit for digit in (b"8", b"1", b"c", b"g")]

    def _places_of(self, collections: Sequence[str]) -> list[Place]:
        return [place for collection in collections for place in self._places.get(collection, ())]

    @contextmanager
    def _using(self, *collections: str) -> Iterator[None]:
        with self.scene.coverage.using(self.name, self._places_of(collections)):
            yield

    def _user(self, family: Family) -> User:
        first, second = self.rng.choices("ab", k=2)
        return User(f"{family.number}-{first}", f"{family.number}-{second}@", self.padded(self.unique()))

    async def call_alone(self) -> None:
        """Change one document of the unsharded collection, as a lone caller."""
        await self._write((_PLAIN,))

    async def _write(self, collections: Sequence[str] = (_SHARDED, _SHARDED, _SHARDED, _PLAIN)) -> None:
        """Upsert or delete one document without a transaction, and record the operation in the history."""
        family, collection = self.family(), self.rng.choice(collections)
        user, is_retryable = self._user(family), self.rng.random() < 0.5
        command, change = _deletion(collection, user) if self.rng.random() < 0.3 else _upsert(collection, user)
        operation = self.begin(family.operations, f"{command} succeeded", change)
        self._retryable += [operation] if is_retryable else []
        with self._using(collection), self.writing(family, operation, self._places_of([collection])):
            with allowed(Code.DuplicateKey), _passing("unknown" if is_retryable else "none"):
                await (self.write if is_retryable else self.command)(command)
                return
            operation.text, operation.change = f"{command} found a duplicate", model.refused(collection, user)

    async def _audit(self) -> None:
        """Read documents by the unique index and by `_id`, in a transaction without writes."""
        family, collection = self.family(), self.rng.choice((_SHARDED, _SHARDED, _SHARDED, _PLAIN))
        queries = [(collection, {"email": self._user(family).email})]
        queries += [(collection, {"_id": f"{family.number}-{letter}"}) for letter in "ab"]
        queries += [(self.rng.choice(_COLLECTIONS), {"_id": self._user(family).id})]
        if self.rng.random() < 0.3:
            self.rng.shuffle(queries)

        async def run(session: MongoSession) -> None:
            reads = _Reads(self.scene, family, session)
            for name, where in queries:
                await reads.find(name, where)

        with self._using(collection):
            await self._transact(run)

    async def _move(self) -> None:
        """In one transaction, delete a document from one collection and upsert it in the other with a random email.

        The upsert also happens if the transaction finds no document to move.
        """
        family, (source, target) = self.family(), self.rng.sample((_SHARDED, _PLAIN), 2)
        wanted = self._user(family)
        operation = Operation("", model.atomically([]), self.scene.now_ns())

        async def run(session: MongoSession) -> None:
            reads = _Reads(self.scene, family, session)
            is_by_email = self.rng.random() < _MOVES_BY_EMAIL
            users = await reads.find(source, {"email": wanted.email} if is_by_email else {"_id": wanted.id})
            user = wanted._replace(id=users[0].id) if users else wanted
            writes = (_upsert(target, user), _deletion(source, user))
            commands, changes = [command for command, _ in writes], [change for _, change in writes]
            for command in commands:
                await session.command(command)
            operation.text = f"a transaction found {users} in {source}, and committed {commands}"
            operation.change = model.atomically([*reads.changes, *changes])
            family.operations.append(operation)
            self._retryable.append(operation)

        with self._using(source, target), self.writing(family, operation, self._places_of([source, target])):
            await self._transact(run)

    async def _transact(self, run: Callable[[MongoSession], Awaitable[None]]) -> None:
        async def attempt(session: MongoSession) -> None:
            with allowed(Code.DuplicateKey), _passing("none"):
                await run(session)
                return
            raise Unanswered("the email is taken", "none")

        with _passing("unknown"):
            await self.transact(attempt)

    async def flush(self, shard: Shard, rng: Random) -> None:
        """Drop one collection, or the database.

        The model treats the drop of a database as separate drops of its collections.
        """
        del shard
        names = rng.choice([[_SHARDED], [_PLAIN], _COLLECTIONS])
        with self._removing([self.begin(self.shared, f"{name} was dropped", emptying(name)) for name in names]):
            if len(names) == 1:
                await self.command({"drop": names[0]})
            else:
                await self._mirror.drop_database()

    async def rename(self, shard: Shard, rng: Random) -> None:
        """Rename a random collection over another, and record that. Raises Unanswered if the source is missing."""
        del shard
        source, target = rng.choice(_RENAMES)
        command = {"renameCollection": f"{DATABASE}.{source}", "to": f"{DATABASE}.{target}", "dropTarget": True}
        with self._removing([self.begin(self.shared, f"{command} succeeded", model.renamed(source, target))]):
            with allowed(Code.NamespaceNotFound):
                await self.command(command | {"$db": "admin"})
                return
            raise Unanswered(f"there is no collection {source}", "none")

    @contextmanager
    def _removing(self, operations: Sequence[Operation]) -> Iterator[None]:
        try:
            with ExitStack() as stack:
                for operation in operations:
                    stack.enter_context(self.recorded(operation))
                with _passing("unknown"):
                    yield
        finally:
            self._indexed_ns = None

    def operations_of(self, loss: Loss, family: Family) -> list[Operation]:
        """Return the operations that model a drop of the table.

        The drop also removes the stored outcome of a write that is being retried, so that write may take effect twice.
        """
        retried = [
            Operation(operation.text, operation.change, operation.began_ns, operation.ended_ns)
            for operation in family.operations
            if operation in self._retryable and operation.began_ns <= loss.ended_ns
            if loss.began_ns <= operation.ended_ns
        ]
        drop = Operation("a drop", removal(lambda key, user: True), loss.began_ns, loss.ended_ns, "done", repeats=True)
        return [drop, *retried]

    async def check(self) -> None:
        """Check the mirror, the orders and the indexes, and add the final documents to the histories."""
        await self._mirror.check()
        await self._orders.check()
        began_ns = self.scene.now_ns()
        contents = await persist(self._contents)
        for collection, users in contents.items():
            self._record({collection: users}, began_ns, self.scene.now_ns())

    async def check_restore(self, rows: Rows, began_ns: int, ended_ns: int) -> None:
        """Replace the table of the documents by the rows of a point, and add its contents to the histories as reads.

        It does nothing if the point lacks the table because it was being dropped.
        """
        if self.is_left_out(keys.TABLE, rows, began_ns, ended_ns):
            return
        saved = [SavedRow(key, row.value, row.ttl_ms) for (name, key), row in rows.items() if name == keys.TABLE]
        await persist(partial(restore, self.driver.client, keys.TABLE, saved))
        self._record(await persist(self._contents), began_ns, ended_ns)

    async def _contents(self) -> dict[str, list[User]]:
        """Return the documents of all collections. Raises WrongReply if an index differs from them."""
        for collection in await self.read({"listCollections": 1}):
            await check_indexes(self, collection["name"])
        return {name: model.users_of(await self.read({"find": name})) for name in _COLLECTIONS}

    def _record(self, contents: dict[str, list[User]], began_ns: int, ended_ns: int) -> None:
        for family in self.families:
            prefix = f"{family.number}-"
            own = {name: [user for user in users if user.id.startswith(prefix)] for name, users in contents.items()}
            change = model.atomically([model.found(name, {}, users) for name, users in own.items()])
            family.operations.append(Operation(f"family {family.number} had {own}", change, began_ns, ended_ns, "done"))


class _Reads:
    """Records the reads of a transaction. They must show one moment, even if it does not commit."""

    def __init__(self, scene: Scene, family: Family, session: MongoSession) -> None:
        self.changes: list[Change] = []
        self._scene = scene
        self._session = session
        self._operation = Operation("a transaction", model.atomically(self.changes), scene.now_ns(), effect="none")
        family.operations.append(self._operation)

    async def find(self, collection: str, where: Document) -> list[User]:
        session, operation = self._session, self._operation
        users = model.users_of(await all_of(session, await session.command({"find": collection, "filter": where})))
        self.changes.append(model.found(collection, where, users))
        operation.text += f" found {users} for {where} in {collection},"
        operation.effect, operation.ended_ns = "done", self._scene.now_ns()
        return users


def _upsert(collection: str, user: User) -> tuple[Document, Change]:
    fields = {"email": user.email, "stamp": user.stamp}
    return update(collection, {"_id": user.id}, {"$set": fields}, upsert=True), model.written(collection, user)


def _deletion(collection: str, user: User) -> tuple[Document, Change]:
    return {"delete": collection, "deletes": [{"q": {"_id": user.id}, "limit": 1}]}, model.deleted(collection, user.id)


@contextmanager
def _passing(effect: Effect) -> Iterator[None]:
    """Turn the refusals that events may cause into Unanswered with this effect. Other errors pass unchanged.

    A missing collection always gives an unknown effect, because other clients may have seen the write before the drop.
    """
    try:
        yield
    except Refused as error:
        if error.code in (Code.QueryPlanKilled, Code.IndexBuildAborted):
            raise Unanswered(str(error), effect) from error
        if error.code == Code.NamespaceNotFound:  # the table was dropped, perhaps after other clients saw the write
            raise Unanswered(str(error)) from error
        raise
