"""What one client has learned about the declared indexes of a collection: see `index_builds.declarations`."""

from dataclasses import dataclass, field
from typing import NamedTuple

from zkv.documents.store.layout.collection import Collection


class FailedBuild(NamedTuple):
    """Why an index could not be built. A build reads all documents, so writes start no other before `until_ms`."""

    what: str
    until_ms: int


@dataclass
class KnownDeclarations:
    """The knowledge about `collection` and its later states. All sets and keys are fingerprints of indexes.

    A record is deleted only with its collection, so `recorded` can be incomplete, but never wrong.
    """

    collection: Collection
    recorded: set[bytes] = field(default_factory=set)
    failures: dict[bytes, FailedBuild] = field(default_factory=dict)
    tried_for_reads: set[bytes] = field(default_factory=set)
    reported: set[bytes] = field(default_factory=set)
