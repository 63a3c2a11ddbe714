"""Asks the library that builds a model what a read can make of a stored field. This runs no code of the user.

pydantic describes each model by a core schema, which has all its validators and options, however they were declared.
"""

from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from decimal import Decimal
from functools import cached_property, lru_cache
from importlib import import_module
from typing import Any, Final, TypeAlias, get_origin
from uuid import UUID

from bson import ObjectId

from zkv.documents.values.order import BINARY, BOOLEAN, DATE, NUMBER, OBJECT, OBJECT_ID, STRING

Schema: TypeAlias = Mapping[str, Any]
SAMPLES: Final[dict[int, tuple[Any, ...]]] = {  # by the rank of a BSON type, what a read passes to the library
    NUMBER: (1, 1.5, Decimal(1)),
    STRING: ("1",),
    OBJECT: ({},),
    BINARY: (b"1", UUID(int=1)),
    OBJECT_ID: (ObjectId(bytes(12)),),
    BOOLEAN: (True,),
    DATE: (datetime(2000, 1, 1, tzinfo=UTC),),
}
_NORMALIZING: Final = ("to_lower", "to_upper", "strip_whitespace")
_CONTAINERS: Final = ("list", "tuple", "set", "frozenset", "dict")
_NOT_OF_READS: Final = frozenset(
    ("metadata", "serialization", "computed_fields", "json_schema", "json_schema_input_schema", "keys_schema"),
) | {"default", "config", "function", "members", "expected", "custom_error_context"}


class CoreSchema:
    """The core schema of any type."""

    def __init__(self, top: Schema) -> None:
        self._top = top
        self._definitions = {one["ref"]: one for one in top.get("definitions", ())}

    def fields_by_name(self) -> Iterator[tuple[str, bool]]:
        """Yield the fields that pydantic finds only with `by_name=True`, and whether that option reaches each.

        Those have only an `AliasPath`, or an alias in a class that is not pydantic's, which is stored without aliases.
        An own `__init__` validates without the option, and so does the handler of a wrap validator before 2.14.
        """
        seen, pending = set(), [(self._top, self._top, True)]
        while pending:
            node, owner, is_reached = pending.pop()
            if (id(node), is_reached) in seen:
                continue
            seen.add((id(node), is_reached))
            owner = node if node["type"] in ("model", "dataclass", "typed-dict") else owner
            is_reached = is_reached and not node.get("custom_init") and node["type"] != "function-wrap"
            pending += [(part, owner, is_reached) for part in self._parts(node)]
            for name, field in _fields_of(node).items():
                paths = _lookups(name, field, owner.get("config", {}))
                if not (1 in map(len, paths) if hasattr(owner.get("cls"), "__pydantic_fields__") else [name] in paths):
                    yield name, is_reached

    def _parts(self, node: Schema) -> Iterator[Schema]:
        if node["type"] == "definition-ref":
            yield self._definitions[node["schema_ref"]]
        else:
            yield from _nodes_in([one for name, one in node.items() if name not in (*_NOT_OF_READS, "definitions")])


class ModelSchema(CoreSchema):
    """The core schema of a pydantic model or dataclass."""

    def __init__(self, kind: Any) -> None:
        node = dict(kind.__pydantic_core_schema__)
        super().__init__(node)
        self.config: dict[str, Any] = {}
        self.converts = False  # users' code gets the whole stored object
        while not (node["type"] in ("model-fields", "dataclass-args") or node.get("root_model")):
            self.config = node.get("config", self.config)
            self.converts = self.converts or _converts(node) or bool(node.get("custom_init"))
            inner = next(self._parts(node), None)
            if inner is None:  # the model has a schema of its own
                self.converts = True
                break
            node = dict(inner)
        self._fields = _fields_of(node)
        self.computed = {one.get(key) for one in node.get("computed_fields", ()) for key in ("property_name", "alias")}

    def lookups(self, name: str) -> list[list[Any]]:
        """List the paths in the input at which pydantic seeks a field, in its order."""
        return _lookups(name, self._fields.get(name, {}), self.config)

    def field(self, name: str) -> "FieldSchema":
        """Return the part for the field with this name in Python."""
        found = self._fields.get(name)
        return FieldSchema(list(self._within(found, set())) if found else [], self.config)

    def schema_at(self, path: str) -> tuple[Schema, Schema] | None:
        """Return the schema and configuration at a path, or None if a result can depend on more than the value."""
        node, config, names = self._top, self.config, path.split(".")
        while names:
            config, parts = node.get("config", config), list(self._parts(node))
            if fields := _fields_of(node):
                by_alias = {one.get("serialization_alias"): one for one in fields.values()}
                parts = [one["schema"]] if (one := (by_alias | fields).get(names[0])) else []
            if len(parts) != 1 or _converts(node) or node.get("custom_init"):
                return None
            names, node = names[bool(fields) or node["type"] in _CONTAINERS :], parts[0]
        functions = [one["function"] for one, _ in self._within(node, set()) if one["type"].startswith("function")]
        if any(one["type"] == "with-info" and not _is_of(one["function"], "pydantic") for one in functions):
            return None
        return {"type": "definitions", "schema": node, "definitions": list(self._definitions.values())}, config

    def _within(self, node: Schema, seen: set[int]) -> Iterator[tuple[Schema, bool]]:
        """Yield each node, and whether it has no parts. A nested model of pydantic answers for itself."""
        if id(node) in seen or (node["type"] in ("model", "dataclass") and _has_own_fields(node)):
            return
        seen.add(id(node))
        parts = list(self._parts(node))
        yield node, not parts
        for part in parts:
            yield from self._within(part, seen)


schema_of: Final = lru_cache(1_024)(lambda kind: ModelSchema(get_origin(kind) or kind))


class FieldSchema:
    """What pydantic does with one field."""

    def __init__(self, nodes: list[tuple[Schema, bool]], config: dict[str, Any]) -> None:
        self._leaves = [node for node, is_leaf in nodes if is_leaf]
        self._config = config
        self.converts = any(_converts(node) for node, _ in nodes)
        self.may_change = self.converts or any(map(_may_change, (config, *(node for node, _ in nodes))))  # a value
        defaults = [node for node, _ in nodes[:2] if node["type"] == "default"]
        self.validates_default = any(one.get("validate_default", config.get("validate_default")) for one in defaults)
        functions = [node["function"]["function"] for node, _ in nodes if node["type"].startswith("function")]
        self.validators_of_default = [
            one for one in functions if self.validates_default and not _is_of(one, "pydantic")
        ]

    @cached_property
    def accepted_ranks(self) -> frozenset[int]:
        """The BSON types that pydantic does not refuse as such, at any depth of the field."""
        if self.converts or any(one["type"] == "function-plain" for one in self._leaves):
            return frozenset(SAMPLES)
        core = import_module("pydantic_core")
        validators = [core.SchemaValidator(one, self._config) for leaf in self._leaves for one in _by_class(leaf)]
        return frozenset(rank for rank in SAMPLES for one in validators if _may_accept(one, rank))


def _fields_of(node: Schema) -> dict[str, Schema]:
    fields = node["fields"] if node["type"] in ("model-fields", "dataclass-args", "typed-dict") else {}
    return fields if isinstance(fields, dict) else {one["name"]: one for one in fields}


def _lookups(name: str, field: Schema, config: Schema) -> list[list[Any]]:
    alias = field.get("validation_alias")
    if alias is None or not config.get("validate_by_alias", True):
        return [[name]]
    paths = [[alias]] if isinstance(alias, str) else alias if isinstance(alias[0], list) else [alias]
    return [*paths, [name]] if config.get("validate_by_name") else paths


def _may_accept(validator: Any, rank: int) -> bool:
    for sample in SAMPLES[rank]:
        try:
            validator.validate_python(sample, strict=False)
        except import_module("pydantic_core").ValidationError as error:
            if error.errors()[0]["type"].endswith(("_type", "is_instance_of", "none_required")):
                continue
        return True
    return False


def _by_class(leaf: Schema) -> list[Schema]:
    """An enum or a literal refuses most values, so a sample says nothing. Ask for the classes of its values."""
    if leaf["type"] not in ("enum", "literal"):
        return [leaf]
    values = [getattr(one, "value", one) for one in leaf.get("members", leaf.get("expected", ()))]
    return [{"type": kind.__name__} for kind in (str, int, float, bool) if kind in map(type, values)]


def _converts(node: Schema) -> bool:
    """Whether this node can make any value of any input."""
    if node["type"] in ("function-before", "function-wrap", "function-plain"):
        return not _is_of(node["function"]["function"], "pydantic")
    if node["type"] == "enum":
        return not _is_of(node["cls"]._missing_, "enum")
    return bool(node["type"] == "json" or node.get("on_error", "raise") != "raise")


def _may_change(node: Schema) -> bool:
    """Whether this node or configuration can return another value than a valid one that it gets."""
    is_normalizing = any(node.get(prefix + name) for prefix in ("", "str_") for name in _NORMALIZING)
    return is_normalizing or node.get("type") == "function-after"


def _is_of(function: Any, package: str) -> bool:
    module = getattr(getattr(function, "func", function), "__module__", None) or ""
    return module.partition(".")[0] == package and not module.endswith("_v1")  # that wraps a user's `@validator`


def _has_own_fields(node: Schema) -> bool:
    return hasattr(node["cls"], "__pydantic_fields__") and not node.get("root_model")


def _nodes_in(value: Any) -> Iterator[Schema]:
    if isinstance(value, Mapping) and isinstance(value.get("type"), str):
        yield value
    elif isinstance(value, Mapping | list | tuple):
        for one in value.values() if isinstance(value, Mapping) else value:
            yield from _nodes_in(one)
