"""What one client has learned about the declared indexes of a collection: see `index_builds.declarations`."""

from dataclasses import dataclass, field
from enum import Enum, auto
from typing import NamedTuple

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


class FailedBuild(NamedTuple):
    """Why an index could not be built. A build reads all documents, so writes start no other before `until_ms`."""

    what: str
    until_ms: int


@dataclass
class KnownDeclarations:
    """The knowledge about `collection` and its later states. Indexes appear as their fingerprints.

    A record is deleted only with its collection, so `recorded` can be incomplete, but never wrong. `compared` has the
    last result for each encoded list of specifications, after the state and the number of records that it holds for.
    """

    collection: Collection
    recorded: set[bytes] = field(default_factory=set)
    failures: dict[bytes, FailedBuild] = field(default_factory=dict)
    tried_for_reads: set[bytes] = field(default_factory=set)
    compared: dict[bytes, tuple[Collection, int, list[Declared]]] = field(default_factory=dict)
    reported: set[bytes] = field(default_factory=set)
