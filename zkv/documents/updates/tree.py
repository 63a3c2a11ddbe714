"""The modifiers of an update as a tree of field names, and its application to a document."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any

from bson import DBRef

from zkv.documents import limits
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each, grow, ordered, tick
from zkv.documents.scalars.types import shown
from zkv.documents.updates.modifiers import Modifier, Obstacle, Situation
from zkv.documents.updates.paths import Path, array_index, is_array_filter, order_of_fields
from zkv.documents.values import MISSING

_FEW = 16  # fields; more need ticks

Branch = dict[str, "Branch | Modifier"]


def build_tree(modifiers: Collection[tuple[Path, Modifier]], conflict: str) -> Branch:
    """Arrange the modifiers in a tree by their paths, with the names of each level in `order_of_fields`.

    This raises DocumentError with the message `conflict` if two paths are equal, if one is a prefix of the other, or if
    one has `$[]` or `$[name]` where the other has an ordinary name.
    """
    root: Branch = {}
    for path, modifier in _paced(modifiers):
        _insert(root, path, modifier, conflict)
    return _sorted(root)


def _paced[T](items: Collection[T]) -> Iterable[T]:
    return items if len(items) < _FEW else each(items)


def _insert(branch: Branch, path: Path, modifier: Modifier, conflict: str) -> None:
    last = len(path) - 1
    for depth, part in enumerate(path):
        if part not in branch:
            if branch and is_array_filter(next(iter(branch))) != is_array_filter(part):
                raise _conflict(path, depth, conflict)
            branch[part] = modifier if depth == last else {}
        elif depth == last or type(branch[part]) is Modifier:
            raise _conflict(path, depth + 1, conflict)
        if type(below := branch[part]) is dict:
            branch = below


def _conflict(path: Path, depth: int, conflict: str) -> DocumentError:
    message = conflict.format(path=".".join(path), place=".".join(path[:depth]))
    return DocumentError(message, Code.ConflictingUpdateOperators)


def _sorted(branch: Branch) -> Branch:
    names = sorted(branch, key=order_of_fields) if len(branch) < _FEW else each(ordered(branch, order_of_fields))
    return {name: _sorted(node) if type(node := branch[name]) is dict else node for name in names}


def _apply(node: Branch | Modifier, value: Any, situation: Situation, path: str) -> Any:
    """Return the value with all modifiers of the node applied, without changing the original.

    A MISSING value stays MISSING unless a modifier creates a field in it. `path` is where the value is in the document.
    """
    if isinstance(node, Modifier):
        return node.change(value, situation, path)
    tick()
    if isinstance(value, dict):
        return apply_to_object(node, value, situation, path)
    if isinstance(value, list):
        return _apply_to_array(node, value, situation, path)
    if value is MISSING:
        return apply_to_object(node, {}, situation, path) or MISSING
    if isinstance(value, DBRef):
        return apply_to_object(node, value.as_doc(), situation, path)
    for name, below in each(node.items()):
        _check_obstacle(name, below, value, situation, path)
    return value


def apply_to_object(branch: Branch, document: Mapping[str, Any], situation: Situation, path: str) -> dict[str, Any]:
    """Return a copy of the object at `path`, with all modifiers of the branch applied."""
    result = dict(document)
    prefix = path + "." if path else ""
    for name, node in _paced(branch.items()):
        old, place = result.get(name, MISSING), prefix + name
        value = node.change(old, situation, place) if type(node) is Modifier else _apply(node, old, situation, place)
        if value is not MISSING:
            result[name] = value
        else:
            result.pop(name, None)
    return result


def _apply_to_array(branch: Branch, values: list[Any], situation: Situation, path: str) -> list[Any]:
    result = list(values)
    for name, node in each(branch.items()):
        index = array_index(name)
        if index is None:
            _check_obstacle(name, node, values, situation, path)
            continue
        is_element = index < len(result)
        value = _apply(node, result[index] if is_element else MISSING, situation, f"{path}.{name}")
        if is_element and value is MISSING:
            result[index] = None
            situation.rewritten.append(path)
        elif is_element:
            result[index] = value
        elif value is not MISSING:
            _pad(result, index)
            result.append(value)
    return result


def _pad(values: list[Any], length: int) -> None:
    if length - len(values) > limits.PADDING_VALUES_MAX:
        raise DocumentError(f"can't backfill more than {limits.PADDING_VALUES_MAX} elements", Code.CannotBackfillArray)
    grow(8 * (length - len(values)))
    values += [None] * (length - len(values))


def _check_obstacle(name: str, node: Branch | Modifier, value: object, situation: Situation, path: str) -> None:
    """Raise DocumentError if a modifier in `node` needs the field `name` in `value`, which cannot have it.

    Modifiers that ignore obstacles, such as `$unset`, and those that do not apply in this situation, pass.
    """
    element = f"{{{path.rpartition('.')[2]}: {shown(value)}}}"
    for modifier, rest in _modifiers(node, name):
        if not modifier.applies(situation):
            continue
        if modifier.obstacle == Obstacle.CREATES:
            raise DocumentError(f"Cannot create field '{name}' in element {element}", Code.PathNotViable)
        if modifier.obstacle == Obstacle.TRAVERSES:
            message = f"Cannot use the part ({name}) of ({path}.{rest}) to traverse the element ({element})"
            raise DocumentError(message, Code.PathNotViable)


def _modifiers(node: Branch | Modifier, path: str) -> Iterator[tuple[Modifier, str]]:
    if isinstance(node, Modifier):
        yield node, path
        return
    for name, below in node.items():
        yield from _modifiers(below, f"{path}.{name}")
