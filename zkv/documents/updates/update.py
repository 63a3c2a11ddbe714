"""The three forms of an update: operators, a replacement document, and a pipeline."""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Final, NamedTuple, Protocol

from bson import Regex, encode
from bson.errors import InvalidDocument

from zkv.documents.aggregation.update_pipeline import compile_transformation
from zkv.documents.environment import Environment
from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions import Variables, variables_of
from zkv.documents.meter import CURRENT, each
from zkv.documents.query.filter import PLAIN_TYPES
from zkv.documents.scalars.empty_timestamps import with_timestamps
from zkv.documents.scalars.nesting_depth import check_depth
from zkv.documents.scalars.sizes import (
    check_result,
)
from zkv.documents.scalars.types import shown, type_name
from zkv.documents.updates.array_filters import ArrayFilters, check_names, compile_array_filters, resolve
from zkv.documents.updates.modifiers import Modifier, Rewritten, Situation
from zkv.documents.updates.operators import arrays, fields, numbers
from zkv.documents.updates.paths import Path, is_array_filter, is_dynamic, parse_path
from zkv.documents.updates.tree import Branch, apply_to_object, build_tree
from zkv.documents.values import sort_key

_OPERATORS: Final[dict[str, Callable[[str, Any], Modifier]]] = {
    "$set": fields.compile_set,
    "$setOnInsert": fields.compile_set_on_insert,
    "$unset": fields.compile_unset,
    "$min": fields.compile_min,
    "$max": fields.compile_max,
    "$currentDate": fields.compile_current_date,
    "$inc": numbers.compile_inc,
    "$mul": numbers.compile_mul,
    "$bit": numbers.compile_bit,
    "$push": arrays.compile_push,
    "$addToSet": arrays.compile_add_to_set,
    "$pop": arrays.compile_pop,
    "$pull": arrays.compile_pull,
    "$pullAll": arrays.compile_pull_all,
}
_FEW = 16  # fields of an operator; more need ticks
_SMALL_BYTES = 64 * 1024
_STATIC_CONFLICT = "Updating the path '{path}' would create a conflict at '{place}'"
_DYNAMIC_CONFLICT = "Update created a conflict at '{path}'"


class Targets(NamedTuple):
    """The places in one document to which the operators of an update apply.

    `tree` has their paths, with `$` and `$[]` resolved. `selections` has the paths of the arrays in which `$[]` or an
    array filter selects more than one element.
    """

    tree: Branch
    selections: Collection[Path] = ()


class Update(Protocol):
    """A compiled update."""

    @property
    def is_replacement(self) -> bool:
        """Whether the update is a replacement document, which the store refuses to apply to several documents."""

    def apply(
        self,
        document: dict[str, Any],
        environment: Environment,
        *,
        position: int | None = None,
        is_insert: bool = False,
    ) -> dict[str, Any]:
        """Return the changed document, `_id` first. `document` stays as it is.

        `position` is the place in an array that the filter matched, for `$`. `is_insert` is whether an upsert inserts
        the result. The result then lacks an `_id` if neither the filter nor the update has one.
        """

    def targets(self, document: dict[str, Any], position: int | None) -> Targets | None:
        """Return the paths of this document to which the operators apply, or None for a replacement or a pipeline."""


def compile_update(
    spec: Mapping[str, Any] | list[Any],
    array_filters: Sequence[Mapping[str, Any]] = (),
    *,
    constants: Mapping[str, Any] | None = None,
    fills_timestamps: bool = True,
) -> Update:
    """Compile an update, which is a document of operators, a replacement document, or a pipeline.

    `constants` are the variables of a pipeline. With `fills_timestamps`, a replacement stores the current time in place
    of `Timestamp(0, 0)`. Raises DocumentError if the update is invalid.
    """
    if type(spec) is dict and array_filters == () and constants is None and (tree := _top_level_fields(spec)):
        return _Operators((), tree, {})
    if isinstance(spec, list):
        if array_filters:
            raise DocumentError("arrayFilters may not be specified for pipeline-style updates", Code.FailedToParse)
        return _Pipeline(compile_transformation(spec, constants or ()), constants or {})
    if not isinstance(spec, Mapping):
        raise DocumentError("Update argument must be either an object or an array", Code.FailedToParse)
    if constants is not None:
        raise DocumentError("Constant values may only be specified for pipeline updates", 51198)
    if next(iter(spec), "").startswith("$"):
        return _compile_operators(spec, compile_array_filters(array_filters))
    check_depth(spec)
    return _Replacement(spec, fills_timestamps)


class _Pipeline(NamedTuple):
    transform: Callable[[dict[str, Any], Variables], dict[str, Any]]
    constants: Mapping[str, Any]
    is_replacement: bool = False

    def apply(
        self,
        document: dict[str, Any],
        environment: Environment,
        *,
        position: int | None = None,
        is_insert: bool = False,
    ) -> dict[str, Any]:
        result = check_result(self.transform(document, variables_of(environment, self.constants)))
        check_depth(result)
        if "_id" not in result and "_id" in document:
            result = {"_id": document["_id"], **result}
        return _checked(document, result)

    def targets(self, document: dict[str, Any], position: int | None) -> None:
        return None


class _Replacement(NamedTuple):
    replacement: Mapping[str, Any]
    fills_timestamps: bool
    is_replacement: bool = True

    def apply(
        self,
        document: dict[str, Any],
        environment: Environment,
        *,
        position: int | None = None,
        is_insert: bool = False,
    ) -> dict[str, Any]:
        kept = {"_id": document["_id"]} if "_id" in document else {}
        fields = with_timestamps(self.replacement, environment) if self.fills_timestamps else self.replacement
        result = {**kept, **fields}
        _check_names({}, result)
        return _checked(document, result)

    def targets(self, document: dict[str, Any], position: int | None) -> None:
        return None


class _Operators(NamedTuple):
    modifiers: Sequence[tuple[Path, Modifier]]  # they are needed only without a tree
    tree: Branch | None  # None: it depends on the document's arrays
    filters: ArrayFilters
    is_replacement: bool = False

    def apply(
        self,
        document: dict[str, Any],
        environment: Environment,
        *,
        position: int | None = None,
        is_insert: bool = False,
    ) -> dict[str, Any]:
        situation = Situation(document, environment, is_insert, [])
        meter = CURRENT.get()
        used = meter.used
        try:
            result = apply_to_object(self.tree or self._resolved(document, position), document, situation, "")
            if (
                self.tree is None or meter.used - used > _SMALL_BYTES
            ):  # it can be larger than the document and the update
                check_result(result)
        finally:
            meter.shrink_to(used)
        if "_id" in document and not _is_identical(result.get("_id"), document["_id"]):
            message = "Performing an update on the path '_id' would modify the immutable field '_id'"
            raise DocumentError(message, Code.ImmutableField)
        if not is_insert:
            _check_names(document, result)
        result = _checked(document, result)
        return Rewritten(result) if situation.rewritten and not is_insert else result

    def targets(self, document: dict[str, Any], position: int | None) -> Targets:
        if self.tree is not None:
            return Targets(self.tree)
        meter = CURRENT.get()
        used = meter.used
        try:
            return Targets(self._resolved(document, position), self._selections(document, position))
        finally:
            meter.shrink_to(used)

    def _selections(self, document: dict[str, Any], position: int | None) -> set[Path]:
        starts = [path[:end] for path, _ in each(self.modifiers) for end in range(2, len(path) + 1)]
        selected: dict[Path, set[str]] = {}
        for start in dict.fromkeys(one for one in starts if is_array_filter(one[-1])):
            for place in resolve(start, document, position, self.filters):
                selected.setdefault(place[:-1], set()).add(place[-1])
        return {array for array, elements in selected.items() if len(elements) > 1}

    def _resolved(self, document: dict[str, Any], position: int | None) -> Branch:
        resolved = [
            (place, modifier)
            for path, modifier in self.modifiers
            for place in resolve(path, document, position, self.filters)
        ]
        return build_tree(resolved, _DYNAMIC_CONFLICT)


def _top_level_fields(spec: dict[str, Any]) -> Branch | None:
    """Compile operators with scalars on a few different top-level fields. Returns None for any other update."""
    tree: Branch = {}
    for name, arguments in spec.items():
        if name not in _OPERATORS or type(arguments) is not dict or len(arguments) > _FEW:
            return None
        for path, argument in arguments.items():
            if type(path) is not str or not path.isidentifier() or path in tree or type(argument) not in PLAIN_TYPES:
                return None
            tree[path] = _OPERATORS[name](path, argument)
    return dict(sorted(tree.items()))  # without numbers, this is `order_of_fields`


def _compile_operators(spec: Mapping[str, Any], filters: ArrayFilters) -> Update:
    modifiers: list[tuple[Path, Modifier]] = []
    for name, arguments in spec.items():
        if name not in _OPERATORS and name != "$rename":
            message = "Expected a valid update modifier or pipeline-style update specified as an array"
            raise DocumentError(f"Unknown modifier: {name}. {message}", Code.FailedToParse)
        if not isinstance(arguments, Mapping):
            message = f"Modifiers operate on fields but we found type {type_name(arguments)} instead."
            example = f"For example: {{$mod: {{<field>: ...}}}} not {{{name}: {shown(arguments)}}}"
            raise DocumentError(f"{message} {example}", Code.FailedToParse)
        for path, argument in each(arguments.items()):
            check_depth(argument, path.count("."))
            if name == "$rename":
                modifiers += fields.compile_rename(path, argument)
            else:
                modifiers.append((parse_path(path), _OPERATORS[name](path, argument)))
    paths = [path for path, _ in modifiers]
    check_names(paths, filters, spec)
    tree = build_tree(modifiers, _STATIC_CONFLICT)
    return _Operators(modifiers, None if any(map(is_dynamic, paths)) else tree, filters)


def _check_names(document: Mapping[str, Any], result: Mapping[str, Any]) -> None:
    """Raise DocumentError if `result` has a top-level name that begins with `$` and is not in `document`.

    Only a pipeline, or the operators of an upsert, can create such names.
    """
    for name in result:
        if name not in document and name.startswith("$"):
            message = f"The dollar ($) prefixed field '{name}' in '{name}' is not allowed in the context of an update's"
            advice = "Consider using an aggregation pipeline with $replaceWith."
            raise DocumentError(f"{message} replacement document. {advice}", Code.DollarPrefixedFieldName)


def _is_identical(one: object, other: object) -> bool:
    """Return whether the values have the same BSON encoding. A value with a `Verbatim` is identical only to itself."""
    try:
        return one is other or encode({"": one}) == encode({"": other})
    except InvalidDocument:  # one has a `Verbatim` value
        return False


def _checked(document: Mapping[str, Any], result: dict[str, Any]) -> dict[str, Any]:
    """Return the result with `_id` first. Refuse an invalid or changed `_id`."""
    if "_id" not in result:
        return result
    identifier = result["_id"]
    if "_id" in document:
        if identifier is not document["_id"] and sort_key(identifier) != sort_key(document["_id"]):
            message = "After applying the update, the (immutable) field '_id' was found to have been altered to _id:"
            raise DocumentError(f"{message} {shown(identifier)}", Code.ImmutableField)
    elif isinstance(identifier, list | Regex):
        message = f"The '_id' value cannot be of type {type_name(identifier)}"
        raise DocumentError(message, Code.InvalidIdField)
    return result if next(iter(result)) == "_id" else {"_id": identifier, **result}
