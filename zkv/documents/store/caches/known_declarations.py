"""What one client has learned about the declared indexes of a collection: see `index_builds.declarations`."""

from dataclasses import dataclass, field
from enum import Enum, auto
from typing import NamedTuple

from zkv.documents.errors import DocumentError
from zkv.documents.store.layout.collection import Collection, Index


class Status(Enum):
    """How a declared index relates to a state of its collection."""

    PRESENT = auto()
    UNRECORDED = auto()  # it is ready, but this client does not know of all its records
    REMOVED = auto()  # a migration has dropped or replaced it
    DIFFERENT = auto()  # only a migration replaces the index that is in its place
    MISSING = auto()  # it can be built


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


class WantedGuard(NamedTuple):
    """A guard index that is not built. `path` is that of its deviation, if a query has lacked it."""

    guard: Index
    path: str | None = None


class FailedBuild(NamedTuple):
    """Why an index could not be built. A build reads all documents, so writes start no other before `until_ms`."""

    what: str
    until_ms: int


@dataclass
class KnownDeclarations:
    """The knowledge about `collection` and its later states. Indexes appear as their fingerprints.

    `recorded` is at worst incomplete. `retired` has the versions of the index row beside which a record said so, since
    a later migration can bring the index back. `compared` has the last result for each encoded list of specifications,
    after the state and the number of records that it holds for.
    """

    collection: Collection
    recorded: set[bytes] = field(default_factory=set)
    retired: dict[bytes, tuple[int, ...]] = field(default_factory=dict)
    too_large: set[bytes] = field(default_factory=set)  # their builds would take too long for a call
    failures: dict[bytes, FailedBuild] = field(default_factory=dict)
    tried_for_reads: set[bytes] = field(default_factory=set)
    compared: dict[bytes, tuple[Collection, int, list[Declared]]] = field(default_factory=dict)
    reported: set[bytes] = field(default_factory=set)
    lacked_guards: set[str] = field(default_factory=set)  # the names of those that are left to a migration
    postponed: dict[tuple[bytes, str], WantedGuard] = field(default_factory=dict)  # a copy of `Form.postponed`

    def note_drop(self, fingerprints: set[bytes]) -> None:
        """Let reads leave these indexes absent. The next write builds them again, if it declares them."""
        self.tried_for_reads |= fingerprints

    def holds_for(self, other: Collection) -> bool:
        """Whether `other` is a state of the same collection, with no drop of all indexes in between."""
        own = self.collection
        return own.cleared_at == other.cleared_at and (other.continues(own) or own.continues(other))


def with_way_out(error: DocumentError, known: KnownDeclarations | None) -> DocumentError:
    """Name `zkv migrate` in the error of a query's plan, if this client has left a declared index to that command."""
    if known is None or not known.too_large:
        return error
    advice = "a collection of this size gets its declared indexes from `zkv migrate`"
    return DocumentError(f"{error.what}; {advice}", error.code)
