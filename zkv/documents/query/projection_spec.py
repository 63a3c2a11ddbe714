"""Parses the projection of a `find`: its fields, and the array operators `$slice`, `$elemMatch` and `$`."""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from bson import Decimal128

from zkv.documents.errors import DocumentError
from zkv.documents.expressions import is_true
from zkv.documents.expressions.compiler import check_path
from zkv.documents.meter import grow, tick
from zkv.documents.query.integers import truncated


class Slice(NamedTuple):
    """A parsed `$slice`, which keeps `limit` elements of the array at `path`, from the index `skip` on.

    A negative `skip` counts from the end.
    """

    path: str
    skip: int
    limit: int


class Projection(NamedTuple):
    """A parsed projection. `fields` is the part that the stage `$project` can do. If it is empty, all fields stay."""

    fields: dict[str, Any]
    slices: list[Slice]
    element_matches: dict[str, Mapping[str, Any]]  # by field: the filter of $elemMatch
    positional: str | None  # the path before `.$`


def parse(spec: Mapping[str, Any]) -> Projection:
    """Split a projection into ordinary fields, `$slice`, `$elemMatch` and `$`. Raises DocumentError."""
    reader = _Reader()
    for path, value in _flattened(spec, ""):
        tick()
        reader.read(path, value)
    return reader.result()


class _Reader:
    """Collects the parts of a projection, and refuses those that contradict each other."""

    def __init__(self) -> None:
        self.fields: dict[str, Any] = {}
        self.slices: list[Slice] = []
        self.element_matches: dict[str, Mapping[str, Any]] = {}
        self.positional: str | None = None

    def read(self, path: str, value: Any) -> None:
        """Record one path of the projection as an ordinary field, `$slice`, `$elemMatch` or `$`.

        Raises DocumentError if the path is invalid, or contradicts an earlier one.
        """
        operator = next(iter(value)) if isinstance(value, Mapping) else ""
        if path.endswith(".$"):
            self._read_positional(path.removesuffix(".$"), value)
        elif ".$." in path:
            raise DocumentError("positional projection may only be used at the end, for example: a.b.$", 31394)
        elif operator in ("$slice", "$elemMatch") and len(value) > 1:
            raise DocumentError(f"FieldPath field names may not start with '$', given '{operator}'.", 16410)
        elif operator == "$slice" and not _is_slice_expression(value["$slice"]):
            check_path(path)
            self._check_collision(path, [*self.fields, *self.element_matches, *self._sliced], 28667)
            self.slices.append(_slice(path, value["$slice"]))
        elif operator == "$elemMatch":
            self._read_element_match(path, value["$elemMatch"])
        else:
            self._check_collision(path, self._sliced)
            self._add_field(path, value)

    @property
    def _sliced(self) -> list[str]:
        return [one.path for one in self.slices]

    @staticmethod
    def _check_collision(path: str, earlier: list[str], code: int = 0) -> None:
        for other in earlier:
            if path.startswith(f"{other}."):
                raise DocumentError(
                    f"Path collision at {path} remaining portion {path[len(other) + 1 :]}", code or 31249
                )
            if f"{other}.".startswith(f"{path}."):
                raise DocumentError(f"Path collision at {path}", code or 31250)

    def result(self) -> Projection:
        """Return the Projection. An inclusion also gets the paths of `$slice` and `$elemMatch` as fields."""
        if self._is_inclusion():
            for wanted in self.slices:
                self._add_field(wanted.path, True)
            for name in self.element_matches:
                self._add_field(name, "$$REMOVE")  # the operator adds it again, after the others
        return Projection(self.fields, self.slices, self.element_matches, self.positional)

    def _is_inclusion(self) -> bool:
        kept = {path: not _is_number(value) or is_true(value) for path, value in self.fields.items()}
        keeps_id = kept.pop("_id", None)
        if kept:
            return next(iter(kept.values()))
        return keeps_id is True or (bool(self.element_matches) and not self.slices)

    def _add_field(self, path: str, value: Any) -> None:
        if path in self.fields:
            raise DocumentError(f"Path collision at {path}", 31250)
        self.fields[path] = value

    def _read_positional(self, path: str, value: Any) -> None:
        if not _is_number(value):
            raise DocumentError("positional projection cannot be used with an expression or sub object", 31271)
        if self.positional is not None:
            raise DocumentError("Cannot specify more than one positional projection per query.", 31276)
        if self.element_matches:
            raise DocumentError("Cannot specify positional operator and $elemMatch.", 31255)
        if not is_true(value):
            raise DocumentError("positional projection cannot be used with exclusion", 31395)
        self._add_field(path, True)
        self.positional = path

    def _read_element_match(self, path: str, value: Any) -> None:
        if "." in path:
            raise DocumentError("Cannot use $elemMatch projection on a nested field.", 31275)
        if self.positional is not None:
            raise DocumentError("Cannot specify positional operator and $elemMatch.", 31255)
        if not isinstance(value, Mapping):
            raise DocumentError("elemMatch: Invalid argument, object required", 31274)
        self.element_matches[path] = value


def _flattened(spec: Mapping[str, Any], prefix: str) -> Iterator[tuple[str, Any]]:
    """Yield each path with its value: {a: {b: 1}} means {"a.b": 1}."""
    for name, value in spec.items():
        grow(len(prefix))
        path = prefix + name
        if not isinstance(value, Mapping) or next(iter(value), "").startswith("$"):
            yield path, value
        elif not value:
            raise DocumentError(f"Invalid empty sub-projection: {path}", 51270)
        else:
            yield from _flattened(value, f"{path}.")


def _is_number(value: object) -> bool:
    return isinstance(value, bool | int | float | Decimal128)


def _is_slice_expression(value: Any) -> bool:
    """Whether this operand of `$slice` has the form of aggregations, `[array, ...]`, and not that of `find`."""
    return isinstance(value, list) and len(value) in (2, 3) and isinstance(value[0], str | list | Mapping)


def _slice(path: str, value: Any) -> Slice:
    if not isinstance(value, list):
        count = truncated(value)
        if count is None:
            raise DocumentError("Invalid $slice syntax: $slice only supports numbers and [skip, limit] arrays", 28667)
        return Slice(path, 0, count) if count >= 0 else Slice(path, count, -count)
    if len(value) != 2:
        raise DocumentError("Invalid $slice syntax: $slice array argument should be of form [skip, limit]", 28667)
    skip, limit = map(truncated, value)
    if skip is None or limit is None or limit <= 0:
        raise DocumentError("First argument to $slice must be an array", 28724)
    return Slice(path, skip, limit)
