"""The operators that set, compare, remove and rename fields."""

from collections.abc import Callable, Mapping
from typing import Any

from bson import Timestamp

from zkv.documents.errors import Code, DocumentError
from zkv.documents.scalars.dates import to_date
from zkv.documents.scalars.nesting_depth import check_depth
from zkv.documents.scalars.types import shown, type_name
from zkv.documents.updates.modifiers import Modifier, Obstacle, Situation
from zkv.documents.updates.paths import Path, array_index, is_dynamic, parse_path
from zkv.documents.values import MISSING
from zkv.documents.values.collated import sort_key
from zkv.documents.values.order import is_string


def compile_set(path: str, argument: Any) -> Modifier:
    """Compile `$set`, which sets the field to the argument, and creates it if it is missing."""
    return Modifier(lambda value, situation, path: argument)


def compile_set_on_insert(path: str, argument: Any) -> Modifier:
    """Compile `$setOnInsert`, which sets the field only when an upsert inserts a new document."""
    return Modifier(
        lambda value, situation, path: argument if situation.is_insert else value,
        applies=lambda situation: situation.is_insert,
    )


def compile_unset(path: str, argument: Any) -> Modifier:
    """Compile `$unset`, which removes a field. An array element becomes null, which always counts as a change."""
    return Modifier(lambda value, situation, path: MISSING, Obstacle.IGNORES, rewrites=True)


def _compile_extreme(is_better: Callable[[Any, Any], bool]) -> Callable[[str, Any], Modifier]:
    def compile_operator(path: str, argument: Any) -> Modifier:
        limit = sort_key(argument)

        def change(value: Any, situation: Situation, path: str) -> Any:
            return argument if value is MISSING or is_better(limit, sort_key(value)) else value

        return Modifier(change)

    return compile_operator


compile_min = _compile_extreme(lambda new, old: new < old)
compile_max = _compile_extreme(lambda new, old: new > old)


def compile_current_date(path: str, argument: Any) -> Modifier:
    """Compile `$currentDate`, which sets the field to the time of the operation, as a date or a timestamp."""
    if _is_timestamp(argument):
        return Modifier(lambda value, situation, path: Timestamp(situation.environment.now_ms // 1000, 1))
    return Modifier(lambda value, situation, path: to_date(situation.environment.now_ms))


def _is_timestamp(argument: Any) -> bool:
    if isinstance(argument, bool):
        return False
    if not isinstance(argument, Mapping):
        message = f"{type_name(argument)} is not valid type for $currentDate."
        raise DocumentError(
            f"{message} Please use a boolean ('true') or a $type expression ({{$type: 'timestamp/date'}})."
        )
    unknown = next((name for name in argument if name != "$type"), None)
    if unknown is not None:
        raise DocumentError(f"Unrecognized $currentDate option: {unknown}")
    kind = argument.get("$type")
    if kind not in ("date", "timestamp"):
        message = "The '$type' string field is required to be 'date' or 'timestamp'"
        raise DocumentError(f"{message}: {{$currentDate: {{field : {{$type: 'date'}}}}}}")
    return bool(kind == "timestamp")


def compile_rename(source: str, argument: Any) -> list[tuple[Path, Modifier]]:
    """Compile `$rename` into two modifiers with their paths: one removes `source`, and one sets the target.

    The target is left as it is if the document lacks the source.
    """
    if not is_string(argument):
        raise DocumentError(f"The 'to' field for $rename must be a string: {source}: {shown(argument)}")
    start, end = parse_path(source), parse_path(argument)
    if is_dynamic(start):
        raise DocumentError(f"The source field for $rename may not be dynamic: {source}")
    if is_dynamic(end):
        raise DocumentError(f"The destination field for $rename may not be dynamic: {argument}")
    if start == end:
        raise DocumentError(f'The source and target field for $rename must differ: {source}: "{argument}"')
    length = min(len(start), len(end))
    if start[:length] == end[:length]:
        message = "The source and target field for $rename must not be on the same path"
        raise DocumentError(f'{message}: {source}: "{argument}"')

    def applies(situation: Situation) -> bool:
        if _field_to_rename(situation, start, "source") is MISSING:
            return False
        _field_to_rename(situation, end, "destination")
        return True

    def move(value: Any, situation: Situation, path: str) -> Any:
        if not applies(situation):
            return value
        moved = _field_to_rename(situation, start, "source")
        check_depth(moved, len(end) - 1)
        return moved

    removal = Modifier(lambda value, situation, path: MISSING, Obstacle.IGNORES)
    return [(start, removal), (end, Modifier(move, applies=applies))]


def _field_to_rename(situation: Situation, path: Path, role: str) -> Any:
    """Return the value at the source or target path of `$rename`, or MISSING.

    Raises DocumentError if the field is inside an array, or if the source path leads through a scalar.
    """
    value: Any = situation.document
    array = ""
    for depth, part in enumerate(path):
        if isinstance(value, Mapping):
            value = value.get(part, MISSING)
            continue
        index = array_index(part)
        if isinstance(value, list) and (index is not None or role == "destination"):
            array = path[depth - 1]
            value = value[index] if index is not None and index < len(value) else MISSING
        elif value is MISSING or role == "destination":
            break
        else:
            element = f"{{{path[depth - 1]}: {shown(value)}}}"
            message = f"cannot use the part ({path[depth - 1]} of {'.'.join(path)}) to traverse the element ({element})"
            raise DocumentError(message, Code.PathNotViable)
    if array and (value is not MISSING or role == "destination"):
        message = f"The {role} field cannot be an array element, '{'.'.join(path)}' in doc with"
        name = situation.name.strip("{}")
        raise DocumentError(f"{message} {name} has an array field called '{array}'")
    return value
