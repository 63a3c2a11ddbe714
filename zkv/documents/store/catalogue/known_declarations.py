"""What one client has learned about the declared indexes of a collection: see `index_builds.declarations`."""

from dataclasses import dataclass, field
from enum import Enum, auto
from typing import NamedTuple

from zkv.documents.store.catalogue.forms import WantedGuard
from zkv.documents.store.layout.collection import Collection, Index


class Status(Enum):
    """How a declared index relates to a state of its collection."""

    PRESENT = auto()
    UNRECORDED = auto()  # it is ready, but this client knows of no record
    REMOVED = auto()  # it has a record, and is absent
    DIFFERENT = auto()  # it is new, and only a migration replaces the index that is in its place
    MISSING = auto()  # it is new, and can be built


class Declared(NamedTuple):
    """A declared index with its status. If it `blocks`, a write must not go on as if the index existed."""

    definition: Index
    fingerprint: bytes
    status: Status
    blocks: bool
    is_exact: bool = False  # it is ready, and also treats null as declared

    @property
    def expires(self) -> bool:
        """Whether it is a TTL index, whose build begins the deletion of documents."""
        return self.definition.options.get("expireAfterSeconds") is not None


class FailedBuild(NamedTuple):
    """Why an index could not be built. A build reads all documents, so writes start no other before `until_ms`."""

    what: str
    until_ms: int


@dataclass
class KnownDeclarations:
    """The knowledge about `collection` and its later states. Indexes appear as their fingerprints.

    No record is deleted while this `holds_for` the collection, so `recorded` is at worst incomplete. `compared` has the
    last result for each encoded list of specifications, after the state and the number of records that it holds for.
    """

    collection: Collection
    recorded: set[bytes] = field(default_factory=set)
    retired: set[bytes] = field(default_factory=set)  # by a migration
    dropped: set[bytes] = field(default_factory=set)  # by this client, which ignores their records
    failures: dict[bytes, FailedBuild] = field(default_factory=dict)
    tried_for_reads: set[bytes] = field(default_factory=set)
    compared: dict[bytes, tuple[Collection, int, list[Declared]]] = field(default_factory=dict)
    reported: set[bytes] = field(default_factory=set)
    without_text: frozenset[str] = frozenset()  # the paths at which the last search has found no text
    text_search_due_ms: dict[str, int] = field(default_factory=dict)  # by path
    lacked_guards: set[str] = field(default_factory=set)  # the names of those that are left to a migration
    postponed: dict[tuple[bytes, str], WantedGuard] = field(default_factory=dict)  # a copy of `Form.postponed`

    def note_drop(self, fingerprints: set[bytes]) -> None:
        """Let the next write build these indexes again, if it declares them. Reads leave them absent."""
        self.dropped |= fingerprints
        self.recorded -= fingerprints
        self.tried_for_reads |= fingerprints
        self.compared.clear()

    def holds_for(self, other: Collection) -> bool:
        """Whether `other` is a state of the same collection, with no drop of all indexes in between."""
        own = self.collection
        return own.cleared_at == other.cleared_at and (other.continues(own) or own.continues(other))
