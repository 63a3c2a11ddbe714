"""Lets a caller see documents in another form than the stored one, as a typed collection sees them through its model.

Filters, sorts and updates then work on that form. Indexes have the stored values: see `planning.other_forms`.
"""

from collections.abc import Callable, Mapping, Sequence
from enum import Enum
from typing import Any, Final, NamedTuple, Protocol

from zkv.documents.query import Filter
from zkv.documents.query.used_paths import Paths
from zkv.documents.store.catalogue.eviction import trim
from zkv.documents.updates.update import Update
from zkv.documents.values import encode_key, sort_key
from zkv.documents.values.index_entries import index_values
from zkv.documents.values.order import NULL, NUMBER, SortKey

_SAMPLE_INTERVAL_MS: Final = 10_000
_SAMPLED_PATHS_MAX: Final = 256


class Cause(Enum):
    """Why a stored value differs from the one that the caller sees, and what `Deviation.values` then has."""

    DEFAULT = 1  # the field is missing; the index values of its default
    NAME = 2  # the field is missing; the other names that it can have
    TYPE = 3  # the ranks of the stored types, between which the field has no type of its own
    ROUNDING = 4  # a double stands for a decimal, or the reverse; the class that the caller sees
    OTHER = 5  # anything else, such as the work of a validator


class Deviation(NamedTuple):
    """One way in which documents can differ from the caller's form at a path.

    - `is_sampled`: no range of an index has only such documents, so `Sightings` says whether there are any.
    - `has_nulls`: documents in the caller's form can have null as their index value.
    - `has_arrays`: the path leads through an array.
    """

    path: str
    cause: Cause
    values: tuple[Any, ...] = ()
    is_sampled: bool = False
    has_nulls: bool = False
    has_arrays: bool = False

    def explains(self, stored: set[SortKey], shown: set[SortKey]) -> bool:
        """Whether it can be the reason that these stored index values are seen as those."""
        ranks = {rank for rank, _ in stored}
        if self.cause is Cause.DEFAULT:
            return ranks <= {NULL} and shown <= set(map(sort_key, self.values))
        if self.cause is Cause.NAME:
            return ranks <= {NULL}
        if self.cause is Cause.TYPE:
            return ranks <= set(self.values)
        return self.cause is Cause.OTHER or ranks == {NUMBER}


class _Seen(NamedTuple):
    """The deviations at one path that documents have shown since its last sample, and in the interval before."""

    sampled_ms: int
    latest: list[Deviation]
    earlier: list[Deviation]


class Sightings:
    """The deviations that this process has met lately, in the documents of its queries and in samples."""

    def __init__(self, deviations: Callable[[str], Sequence[Deviation]]) -> None:
        self._deviations = deviations
        self._paths: dict[str, _Seen] = {}

    @property
    def paths(self) -> frozenset[str]:
        """The paths that have had a sample."""
        return frozenset(self._paths)

    def at(self, path: str) -> list[Deviation]:
        """List those at a path."""
        seen = self._paths.get(path)
        return [] if seen is None else seen.latest + seen.earlier

    def needs_sample(self, path: str, now_ms: int) -> bool:
        """Whether the path has had no sample lately."""
        seen = self._paths.get(path)
        return seen is None or abs(now_ms - seen.sampled_ms) >= _SAMPLE_INTERVAL_MS

    def add_sample(self, path: str, now_ms: int, sample: Sequence[tuple[Any, Any]]) -> None:
        """Begin a new interval with pairs of a stored and a shown document."""
        before = self._paths.get(path)
        seen = _Seen(now_ms, [], [] if before is None else before.latest)
        for stored, shown in sample:
            self._compare_at(path, seen, stored, shown)
        self._paths[path] = seen
        trim(self._paths, _SAMPLED_PATHS_MAX)

    def compare(self, stored: Mapping[str, Any], shown: Mapping[str, Any]) -> None:
        """Note how a document deviates at the sampled paths."""
        for path, seen in self._paths.copy().items():
            self._compare_at(path, seen, stored, shown)

    def _compare_at(self, path: str, seen: _Seen, stored: Mapping[str, Any], shown: Mapping[str, Any]) -> None:
        name = path.partition(".")[0]
        if stored.get(name) is shown.get(name):
            return
        old, new = set(map(sort_key, index_values(stored, path))), set(map(sort_key, index_values(shown, path)))
        causes = [one for one in self._deviations(path) if old != new and one.explains(old - new, new - old)]
        if causes and causes[0] not in seen.latest:
            seen.latest.append(causes[0])


class Lens(Protocol):
    """Shows documents in the caller's form at some paths."""

    def passes(self, stored: Sequence[Any]) -> bool:
        """Whether all of these documents are stored in that form. They need only the fields of the paths."""
        ...

    def shown(self, document: Any) -> Any:
        """Return a whole document in that form. Raises DocumentError."""
        ...


class Form(Protocol):
    """The form in which a caller sees the documents of one collection."""

    sightings: Sightings

    @property
    def deviations(self) -> Callable[[str], Sequence[Deviation]]:
        """Lists the deviations that are possible at a path."""
        ...

    @property
    def lens(self) -> Callable[[Paths, bool], Lens]:
        """Returns the lens for some paths. Its second argument says that a missing field can stand for null."""
        ...

    def filter(self, spec: Mapping[str, Any], compile: Callable[[Mapping[str, Any]], Filter]) -> Filter:
        """Compile a filter that takes stored documents, and tests them in this form."""
        ...

    def update(self, compiled: Update, spec: Mapping[str, Any], array_filters: Any) -> Update:
        """Return an update that takes and returns stored documents, and changes them in this form."""
        ...

    def other_ids(self, id: Any) -> Sequence[str]:
        """Return the stored `_id`s that the caller also sees as this one."""
        ...


def encoded_other_ids(form: Form, filter: Mapping[str, Any]) -> list[bytes]:
    """Return `Form.other_ids` as keys, for a filter that requires one `_id`."""
    id = filter["_id"]
    return list(map(encode_key, form.other_ids(id.get("$eq") if type(id) is dict else id)))
