"""The modifiers of an update as a tree of field names, and its application to a document."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any, TypeVar

from bson import DBRef

from zkv.documents import limits
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each, grow, ordered, tick
from zkv.documents.scalars.types import shown
from zkv.documents.updates.modifiers import Modifier, Obstacle, Situation
from zkv.documents.updates.paths import Path, array_index, is_array_filter, order_of_fields
from zkv.documents.values import MISSING

T = TypeVar("T")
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


def _paced(items: Collection[T]) -> Iterable[T]:
    return items if len(items) < _FEW else each(items)


def _insert(branch: Branch, path: Path, modifier: Modifier, conflict: str) -> None:
    for depth, part in enumerate(path[:-1]):
        below = _child(branch, path, depth, conflict).setdefault(part, {})
        if isinstance(below, Modifier):
            raise _conflict(path, depth + 1, conflict)
        branch = below
    if path[-1] in _child(branch, path, len(path) - 1, conflict):
        raise _conflict(path, len(path), conflict)
    branch[path[-1]] = modifier


def _child(branch: Branch, path: Path, depth: int, conflict: str) -> Branch:
    """Return the branch, after checking that `path[depth]` can join its keys. Raises DocumentError.

    A branch must not mix `$[]` or `$[name]` with ordinary names.
    """
    if branch and is_array_filter(next(iter(branch))) != is_array_filter(path[depth]):
        raise _conflict(path, depth, conflict)
    return branch


def _conflict(path: Path, depth: int, conflict: str) -> DocumentError:
    message = conflict.format(path=".".join(path), place=".".join(path[:depth]))
    return DocumentError(message, Code.ConflictingUpdateOperators)


def _sorted(branch: Branch) -> Branch:
    names = sorted(branch, key=order_of_fields) if len(branch) < _FEW else ordered(branch, order_of_fields)
    nodes = ((name, branch[name]) for name in _paced(names))
    return {name: node if isinstance(node, Modifier) else _sorted(node) for name, node in nodes}


def apply_tree(branch: Branch, value: Any, situation: Situation, path: str = "") -> Any:
    """Return the value with all modifiers of the branch applied, without changing the original.

    A MISSING value stays MISSING unless a modifier creates a field in it. `path` is where the value is in the document.
    """
    if isinstance(value, dict):
        return _apply_to_object(branch, value, situation, path)
    if isinstance(value, list):
        return _apply_to_array(branch, value, situation, path)
    if value is MISSING:
        return _apply_to_object(branch, {}, situation, path) or MISSING
    if isinstance(value, DBRef):
        return _apply_to_object(branch, value.as_doc(), situation, path)
    for name, node in each(branch.items()):
        _check_obstacle(name, node, value, situation, path)
    return value


def _apply(node: Branch | Modifier, value: Any, situation: Situation, path: str) -> Any:
    if isinstance(node, Modifier):
        return node.change(value, situation, path)
    tick()
    return apply_tree(node, value, situation, path)


def _apply_to_object(branch: Branch, document: Mapping[str, Any], situation: Situation, path: str) -> dict[str, Any]:
    result = dict(document)
    prefix = path + "." if path else ""
    for name, node in _paced(branch.items()):
        value = _apply(node, result.get(name, MISSING), situation, prefix + name)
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
