"""Lets a caller see documents in another form than the stored one, as a typed collection sees them through its model.

Filters, sorts and updates then work on that form. Indexes have the stored values: see `planning.other_forms`.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from enum import Enum
from typing import Any, Final, NamedTuple, Protocol

from bson import Binary
from bson.binary import UUID_SUBTYPE

from zkv.documents.query import Filter
from zkv.documents.query.used_paths import Paths
from zkv.documents.store.caches.known_declarations import WantedGuard
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, TextReader
from zkv.documents.updates.update import Update
from zkv.documents.values import encode_key, order

TYPE_NAMES: Final = {
    order.NUMBER: "number",
    order.STRING: "string",
    order.OBJECT: "object",
    order.BINARY: "binData",
    order.OBJECT_ID: "objectId",
    order.BOOLEAN: "bool",
    order.DATE: "date",
}
LEAST_UUID: Final = Binary(bytes(16), UUID_SUBTYPE)
GREATEST_UUID: Final = Binary(b"\xff" * 16, UUID_SUBTYPE)
NO_UUID_TESTS: Final = ({"$type": "string"}, {"$lt": LEAST_UUID}, {"$gt": GREATEST_UUID})


class Cause(Enum):
    """Why a stored value differs from the one that the caller sees, and what `Deviation.values` then has."""

    DEFAULT = 1  # the field is missing; the index values of its default
    COMPUTED = 2  # the field is missing, and a factory or a validator gives its default
    TYPE = 3  # the ranks of the stored types, between which the field has no type of its own
    ROUNDING = 4  # a double stands for a decimal, or the reverse; the class that the caller sees
    NESTED = 5  # the value is an object, whose fields deviate, have another order, or are undeclared
    VALIDATOR = 6  # a validator can make any value of a missing field or another type; if only of that, the own classes
    NO_UUID = 7  # text or other binary data stands for a UUID
    SPELLING = 8  # a text can stand for another text; regular expressions of which each such text matches one
    KEY = 9  # the key of a dict can stand for another key; the paths of such dicts, at or above this path


class Made(Enum):
    """What the factory of a missing top-level field makes anew at each call. Only filters depend on such a value."""

    ID = 1  # it equals no given value
    TIME = 2  # as a number or a text
    DATE = 3


class Deviation(NamedTuple):
    """One way in which documents can differ from the caller's form at a path.

    - `has_nulls`: documents in the caller's form, or of other kinds, can have null as their index value.
    - `has_arrays`: the path leads through an array.
    - `made`: for COMPUTED, if a factory makes ids or times.
    - `texts`: for a SPELLING, all stored texts by which the matches of one query deviate, if it has read them.
    """

    path: str
    cause: Cause
    values: tuple[Any, ...] = ()
    has_nulls: bool = False
    has_arrays: bool = False
    made: Made | None = None
    texts: tuple[str, ...] | None = None


class TextSearch(NamedTuple):
    """A search for the documents that have one value as text: see `sources.text_searches`.

    - `prefixes`: those of the keys with text, in each bucket that can have the value.
    - `may_begin`: whether a wanted key can continue so after its prefix. If not, no longer key can.
    - `accepts`: whether a stored document is wanted.
    - `path`: `_id`, or a field of a unique index. The first document that is found there ends the search.
    - `unrecorded`: the readers that need a record or a mark before the write. Such a search does not run.
    """

    prefixes: Sequence[bytes]
    may_begin: Callable[[bytes], bool]
    accepts: Callable[[Document], bool]
    path: str = "_id"
    unrecorded: Sequence[TextReader] = ()


class Lens(Protocol):
    """Shows documents in the caller's form at some paths."""

    def passes(self, stored: Sequence[Any]) -> bool:
        """Whether all of these documents are stored in that form. They need only the fields of the paths."""
        ...

    def shown(self, document: Any, *, is_read: bool = False) -> Any:
        """Return a whole document in that form, unless it is of another kind. Raises DocumentError.

        `is_read`: its values become results, so it raises CodecError where a read of them would.
        """
        ...


class Form(Protocol):
    """The form in which a caller sees the documents of one collection.

    `postponed` has the guard indexes that transactions or writes have lacked, which the caller builds later.
    `unbuildable` has those that it could not build. The keys of both are a collection's id and the index's name.
    """

    postponed: dict[tuple[bytes, str], WantedGuard]
    unbuildable: set[tuple[bytes, str]]

    @property
    def identity(self) -> object:
        """A hashable value that is equal for all forms whose lenses pass the same documents."""
        ...

    @property
    def deviations(self) -> Callable[[str], Sequence[Deviation]]:
        """Lists the deviations that are possible at a path. `$**` stands for all texts."""
        ...

    @property
    def lens(self) -> Callable[[Paths, bool], Lens]:
        """Returns the lens for some paths. Its second argument says that a missing field can stand for null."""
        ...

    def selector(self, deviation: Deviation) -> bytes:
        """Return an encoded filter that each stored document with the deviation matches. It is empty if none can."""
        ...

    @property
    def values_of_factories(self) -> Callable[[str], Sequence[Any] | None]:
        """Lists the index values, apart from null, that factories give a missing field at a path. None: unknown."""
        ...

    def report_lack(self) -> None:
        """Tell the user that a query has run without a guard index, which a migration would build."""
        ...

    def filter(self, spec: Mapping[str, Any], compile: Callable[[Mapping[str, Any]], Filter]) -> Filter:
        """Compile a filter that takes stored documents, and tests them in this form."""
        ...

    def update(self, compiled: Update, spec: Mapping[str, Any], array_filters: Any) -> Update:
        """Return an update that takes and returns stored documents, and changes them in this form."""
        ...

    @property
    def reads_text_ids(self) -> bool:
        """Whether the caller can see a text in `_id` as a value of another type."""
        ...

    @property
    def ids_need_plan(self) -> bool:
        """Whether an `_id` has stored forms that no `TextSearch` finds cheaply. A miss by `_id` then needs a plan."""
        ...

    @property
    def names(self) -> frozenset[str]:
        """The top-level names of a document in this form."""
        ...

    def text_readers(self, collection: Collection) -> list[TextReader]:
        """Describe how the caller reads text as another type, in `_id` and in the fields of unique indexes."""
        ...

    def may_store_text(self, path: str) -> bool:
        """Whether the caller can store a text at this path."""
        ...

    def other_ids(self, id: Any) -> Sequence[str]:
        """Return the usual texts that the caller sees as this `_id`. To read them is faster than a `TextSearch`."""
        ...

    def id_may_begin(self, id: Any, text: bytes) -> bool:
        """Whether a text that the caller sees as this `_id` can begin so."""
        ...

    def shown_id(self, document: Document, readers: Iterable[TextReader] = ()) -> Any:
        """Return the `_id` of a document, or the value that it stands for if it is a text."""
        ...


def first_marks(form: Form | None) -> dict[str, bool]:
    """Return the `Collection.has_text` of a collection that a caller with this form creates."""
    return {"_id": False} if form is not None and form.reads_text_ids else {}


def required_id(filter: Mapping[str, Any]) -> Any:
    """Return the `_id` of a filter that requires one."""
    id = filter["_id"]
    return id.get("$eq") if type(id) is dict else id


def encoded_other_ids(form: Form, filter: Mapping[str, Any]) -> list[bytes]:
    """Return `Form.other_ids` as keys, for a filter that requires one `_id`."""
    return list(map(encode_key, form.other_ids(required_id(filter))))
