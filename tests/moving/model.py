"""A MongoDB in memory that is written between any two reads, and an import from it into a store in memory."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import count
from typing import Any

import bson

from tests.documents.store.shop import Shop
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.exact_bson import only_id
from zkv.errors import HistoryGone
from zkv.moving.mongo.mongo_move import MongoMove
from zkv.moving.mongo.source import Changed, Changes, CollectionGone, Definition, Id
from zkv.moving.mongo.target import Target
from zkv.moving.move import Options, Report, Run, run_move

PAGE = 3


@dataclass
class Original:
    key: bytes
    options: dict[str, Any] = field(default_factory=dict)
    indexes: dict[str, dict[str, Any]] = field(default_factory=dict)
    documents: dict[Id, bytes] = field(default_factory=dict)


class Model:
    """The Source with one database. `before` is called before each read."""

    def __init__(self) -> None:
        self.collections: dict[str, Original] = {}
        self.events: list[tuple[bytes, Id] | None] = []  # None: a change of the catalogue
        self.inserts: set[int] = set()  # places in `events`
        self.twins: list[bytes] = []  # on another shard, with the `_id` of a document
        self.oldest = self._goal = 0
        self.before: Callable[[], None] = lambda: None

    def create(self, name: str, **options: Any) -> None:
        self.collections[name] = Original(b"%016d" % len(self.events), options)
        self.events.append(None)

    def alter(self, name: str) -> Original:
        self.events.append(None)
        return self.collections[name]

    def index(self, name: str, path: str, **options: Any) -> None:
        self.alter(name).indexes[path] = {"key": {path: 1}, "name": path, **options}

    def move(self, name: str, to: str | None) -> None:
        self.alter(name)
        moved = self.collections.pop(name)
        if to is not None:
            self.collections[to] = moved

    def put(self, name: str, document: dict[str, Any] | bytes) -> None:
        content = document if isinstance(document, bytes) else bson.encode(document)
        if only_id(content) not in self.collections[name].documents:
            self.inserts.add(len(self.events))
        self.collections[name].documents[only_id(content)] = content
        self.events.append((self.collections[name].key, only_id(content)))

    def delete(self, name: str, value: object) -> None:
        identity = bson.encode({"_id": value})
        self.collections[name].documents.pop(identity, None)
        self.events.append((self.collections[name].key, identity))

    def notes(self) -> list[str]:
        return []

    def databases(self) -> list[str]:
        return ["shop"]

    def definitions(self) -> list[Definition]:
        self.before()
        return [
            Definition(one.key, Namespace("shop", name), "collection", dict(one.options), dict(one.indexes))
            for name, one in self.collections.items()
        ]

    def count(self, collection: Definition) -> int:
        return 0

    def page(self, collection: Definition, after: Id | None) -> list[bytes]:
        documents = self._documents(collection)
        ids = [one for one in sorted(documents) if one > (after or b"")][:PAGE]
        return [*(one for one in self.twins if only_id(one) in ids), *(documents[one] for one in ids)]

    def pages(self, collection: Definition, ids: Sequence[Id] | None = None) -> Iterator[list[bytes]]:
        wanted = list(self._documents(collection)) if ids is None else sorted(ids)
        for start in range(0, len(wanted), PAGE):
            documents = self._documents(collection)
            contents = (documents[one] for one in wanted[start : start + PAGE] if one in documents)
            yield [*contents, *(one for one in self.twins if only_id(one) in wanted[start : start + PAGE])]

    def present_position(self) -> dict[str, Any]:
        return {"at": len(self.events)}

    def set_goal(self) -> None:
        self._goal = len(self.events)

    def changes(self, position: dict[str, Any]) -> Changes:
        self.before()
        if position["at"] < self.oldest:
            raise HistoryGone("the oplog has dropped the changes")
        events = self.events[position["at"] : position["at"] + 2 * PAGE]
        end = position["at"] + len(events)
        numbered = enumerate(events, position["at"])
        documents = [Changed(*one, place in self.inserts) for place, one in numbered if one]
        return Changes(documents, None in events, {"at": end}, end >= self._goal)

    def _documents(self, collection: Definition) -> dict[Id, bytes]:
        self.before()
        found = self.collections.get(collection.namespace.collection)
        if found is None or found.key != collection.key:
            raise CollectionGone
        return found.documents


class Importer:
    """Runs the command. It is also its SavedState and its Display."""

    name = "scratch"

    def __init__(self) -> None:
        self.source, self.shop = Model(), Shop()
        self.rows: dict[bytes, bytes] = {}
        self.lines: list[str] = []
        self.is_stopped: Callable[[], bool] = lambda: False

    def run(self, **options: bool) -> Report:
        clock = count().__next__
        run = Run(Options(**options), Report(), self, self.is_stopped, lambda: clock() / 10)
        run_move(MongoMove(self.source, Target(self.shop.new_client(), self.shop.run), self, run), run)
        return run.report

    def stored(self) -> dict[str, set[bytes]]:
        target = Target(self.shop.new_client(), self.shop.run)
        return {name.collection: {one for page in target.pages(name) for one in page} for name in target.listed("shop")}

    def expected(self) -> dict[str, set[bytes]]:
        return {name: set(one.documents.values()) for name, one in self.source.collections.items()}

    def load(self) -> dict[bytes, bytes]:
        return dict(self.rows)

    def save(self, name: bytes, value: bytes | None) -> None:
        self.shop.memory.before(None)
        self.rows.pop(name, None)
        self.rows |= {} if value is None else {name: value}

    def say(self, line: str) -> None:
        self.lines.append(line)

    def progress(self) -> None:
        pass
