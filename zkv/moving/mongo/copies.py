"""Creates, renames, changes and drops the imported collections, so that their definitions follow the source.

The import compares the source's present definitions with those that it applied last, and applies the difference. So the
order of events does not matter, and what users have added in zkv is left alone. A step that a kill has interrupted is
repeated by the next run.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

from zkv.documents.errors import DocumentError
from zkv.documents.store.catalogue.validators import IMAGES
from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.documents.store.layout.collection import Namespace
from zkv.moving.mongo.source import VIEW, Definition, Id
from zkv.moving.mongo.target import Refusals, Target
from zkv.moving.move import Run
from zkv.moving.saved_state import SavedState

_ROW: Final = b"collection/"
# The options that `collMod` changes, with their defaults.
MODIFIABLE: Final[Document] = {
    "validator": {},
    "validationLevel": "strict",
    "validationAction": "error",
    IMAGES: {"enabled": False},
}


@dataclass
class Copy:
    """The state of one imported collection or view. All fields except `blocked` are stored.

    Fields:

    - `applied`: the definition as zkv has it. An index with an empty specification is being created or dropped.
    - `own_key`: the `Definition.key` of the collection in zkv. It is empty until the collection is created.
    - `last`: the id of the last copied document. `copied` counts them, and `is_copied` says that all were read.
    - `refused`: the documents that zkv has refused, with the reasons. They are tried again later.
    - `blocked`: for each index that cannot be built yet, the reason.
    """

    applied: Definition
    own_key: bytes = b""
    last: Id | None = None
    copied: int = 0
    is_copied: bool = False
    refused: Refusals = field(default_factory=dict)
    blocked: dict[str, str] = field(default_factory=dict)

    @property
    def namespace(self) -> Namespace:
        """The name that the collection has in zkv."""
        return self.applied.namespace


class Copies:
    """All collections and views that an import owns in zkv. `by_key` has them by their key in the source.

    A creation or drop is recorded before it is made in zkv, so the next run can repeat it after a kill.
    """

    def __init__(self, target: Target, state: SavedState, rows: dict[bytes, bytes], run: Run) -> None:
        self._target = target
        self._state = state
        self._run = run
        loaded = [_decoded(value) for name, value in rows.items() if name.startswith(_ROW)]
        self.by_key = {copy.applied.key: copy for copy in loaded}
        self._lost: list[bytes] = []

    def save(self, copy: Copy) -> None:
        """Store the definition and the progress of one copy in the cluster, so that a later run can continue it."""
        self._state.save(_ROW + copy.applied.key, _encoded(copy))

    def locate(self) -> None:
        """Look up the present name of each copy in zkv, and give up those that another client has dropped.

        The stored name is outdated if an earlier run was killed just after a rename.
        """
        keys = self._target.keys(copy.namespace.database for copy in self.by_key.values())
        names = {key: name for name, key in keys.items()}
        for copy in self.by_key.values():
            copy.applied = copy.applied._replace(namespace=names.get(copy.own_key, copy.namespace))
        self._lost = [key for key, copy in self.by_key.items() if copy.own_key and copy.own_key not in names]
        self.by_key = {key: copy for key, copy in self.by_key.items() if key not in self._lost}

    def foreign(self, wanted: Iterable[Definition]) -> list[Namespace]:
        """Return the wanted names that are taken in zkv by collections which this import does not own."""
        own = {copy.namespace for copy in self.by_key.values()}
        names = [one.namespace for one in wanted if one.namespace not in own]
        existing = self._target.keys(name.database for name in names)
        return [name for name in names if name in existing]

    def forget_lost(self) -> None:
        """Delete the progress of the copies that `locate` has given up."""
        while self._lost:
            self._state.save(_ROW + self._lost.pop(), None)

    def take_over(self) -> None:
        """Make the unfinished writes of an earlier run fail, since that process may only be paused (rule 62)."""
        for copy in self.by_key.values():
            if copy.own_key and copy.applied.kind != VIEW:
                self._target.void_earlier_writes(copy.namespace)

    def drop(self, copy: Copy) -> None:
        """Drop a copy's collection in zkv, and delete its stored progress.

        If its original exists in the source, `follow` creates it again.
        """
        copy.own_key = b""
        self.save(copy)
        self._target.drop(copy.namespace)
        self._state.save(_ROW + copy.applied.key, None)
        del self.by_key[copy.applied.key]

    def follow(self, wanted: Sequence[Definition]) -> None:
        """Drop, rename, create and change collections and indexes in zkv, so that they match the definitions `wanted`.

        If a collection that this import does not own has a wanted name, `--replace` drops it. Otherwise this raises
        NotPossible. A copy whose change `collMod` cannot make is dropped and created again. An index that zkv refuses
        is noted in `Copy.blocked`, and is skipped while it is there.
        """
        foreign = self.foreign(wanted)
        self._run.add_existing([str(name) for name in foreign if str(name) not in self._run.report.existing])
        by_key = {one.key: one for one in wanted}
        for key, copy in list(self.by_key.items()):
            if not copy.own_key or key not in by_key or not _can_become(copy.applied, by_key[key]):
                self.drop(copy)
        for name in foreign:
            self._target.drop(name)
        moved = [copy for key, copy in self.by_key.items() if copy.namespace != by_key[key].namespace]
        for copy in moved if len(moved) > 1 else ():  # they can exchange their names
            self._rename(copy, Namespace(copy.namespace.database, f"tmp.import.{copy.applied.key.hex()}"))
        for copy in moved:
            self._rename(copy, by_key[copy.applied.key].namespace)
        for one in wanted:
            copy = self.by_key.get(one.key) or self._create(one)
            self._change_options(copy, one.options)
            self._change_indexes(copy, one.indexes)

    def suspend_unique_indexes(self, copy: Copy) -> None:
        """Drop the unique indexes of a copy. They are built again after `blocked` is cleared."""
        for name in [name for name, spec in copy.applied.indexes.items() if spec.get("unique")]:
            self._drop_index(copy, name)
            copy.blocked[name] = "it is built when the import has caught up"

    def _create(self, wanted: Definition) -> Copy:
        copy = self.by_key[wanted.key] = Copy(wanted._replace(indexes={}), is_copied=wanted.kind == VIEW)
        self.save(copy)
        self._target.run(self._target.store.create_collection(wanted.namespace, wanted.options))
        copy.own_key = self._target.keys([wanted.namespace.database])[wanted.namespace]
        self.save(copy)
        return copy

    def _rename(self, copy: Copy, name: Namespace) -> None:
        if name != copy.namespace:
            self._target.run(self._target.store.rename_collection(copy.namespace, name))
            copy.applied = copy.applied._replace(namespace=name)
            self.save(copy)

    def _change_options(self, copy: Copy, options: Document) -> None:
        if encode(options) != encode(copy.applied.options):
            removed = {name: value for name, value in MODIFIABLE.items() if name in copy.applied.options}
            command = removed | {name: options[name] for name in MODIFIABLE if name in options}
            copy.applied = copy.applied._replace(options=copy.applied.options | dict.fromkeys(command))  # unknown
            self.save(copy)
            self._target.run(self._target.store.modify_collection(copy.namespace, command))
            copy.applied = copy.applied._replace(options=options)
            self.save(copy)

    def _change_indexes(self, copy: Copy, wanted: dict[str, Document]) -> None:
        applied = copy.applied.indexes
        for name in [name for name in applied if name not in wanted or encode(wanted[name]) != encode(applied[name])]:
            self._drop_index(copy, name)
        copy.blocked = {name: reason for name, reason in copy.blocked.items() if name in wanted}
        for name in [name for name in wanted if name not in applied and name not in copy.blocked]:
            applied[name] = {}
            self.save(copy)
            try:
                self._target.run(self._target.store.create_indexes(copy.namespace, [wanted[name]]))
                applied[name] = wanted[name]
            except DocumentError as error:  # the documents can be older than the index
                copy.blocked[name] = error.what
            self.save(copy)

    def _drop_index(self, copy: Copy, name: str) -> None:
        if "expireAfterSeconds" in copy.applied.indexes[name]:  # it can have deleted documents that the source keeps
            copy.last, copy.copied, copy.is_copied = None, 0, False
        copy.applied.indexes[name] = {}
        self.save(copy)
        self._target.drop_index(copy.namespace, name)
        del copy.applied.indexes[name]
        self.save(copy)


def _can_become(applied: Definition, wanted: Definition) -> bool:
    old, new = (
        {name: one.options[name] for name in sorted(one.options.keys() - MODIFIABLE)} for one in (applied, wanted)
    )
    is_in_place = applied.namespace.database == wanted.namespace.database  # `locate` looks only there
    return is_in_place and applied.kind == wanted.kind and encode(old) == encode(new)


def _encoded(copy: Copy) -> bytes:
    key, namespace, kind, options, indexes = copy.applied
    definition = [key, list(namespace), kind, options, list(indexes.items())]
    progress = {"last": copy.last, "copied": copy.copied, "is_copied": copy.is_copied, "own_key": copy.own_key}
    return encode({"definition": definition, "progress": progress, "refused": list(copy.refused.items())})


def _decoded(value: bytes) -> Copy:
    row = decode(value)
    key, namespace, kind, options, indexes = row["definition"]
    definition = Definition(key, Namespace(*namespace), kind, options, dict(indexes))
    return Copy(definition, refused=dict(row["refused"]), **row["progress"])
