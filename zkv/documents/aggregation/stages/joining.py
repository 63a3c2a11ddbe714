"""The stages with pipelines inside, and those that read other collections."""

import functools
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from bson import Int64

from zkv.documents.aggregation.joins import EqualDocuments, ForeignIndex, equal_parts, local_values
from zkv.documents.aggregation.stage import Batch, Chain, Context, Document, Each, Memory, Scope, Stage, Step
from zkv.documents.aggregation.stages.selecting import compile_match
from zkv.documents.aggregation.stages.shaping import check_fields, with_value
from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions import compile_expression
from zkv.documents.expressions.compiler import check_field, check_path
from zkv.documents.meter import Hold, each
from zkv.documents.scalars.numbers import to_integer
from zkv.documents.scalars.sizes import (
    OBJECT_BYTES,
    VALUE_BYTES,
)
from zkv.documents.scalars.types import shown, type_name
from zkv.documents.values import MISSING
from zkv.documents.values.order import is_string

LOOKUP_MEMORY = "$lookup needs more than 104857600 bytes for the documents that match one document"
_FACET_DOCUMENTS: Final = 1_000  # that each pipeline gets at once
FACET_MEMORY = "$facet needs more than 104857600 bytes for its documents"


def _name_of_collection(stage: str, name: Any, scope: Scope) -> str:
    """Return the collection, and note that the pipeline reads it."""
    if isinstance(name, Mapping):
        message = f"{stage} with syntax {{from: {{db:<>, coll:<>}},..}} is not supported"
        raise DocumentError(f"{message} for {shown(name)}", Code.FailedToParse)
    if not is_string(name) or type_name(name) != "string":  # JavaScript is a subclass
        message = f"{stage} 'from' field must be a string, but found {type_name(name)}"
        raise DocumentError(message, Code.FailedToParse)
    scope.foreign[name] = scope.foreign.get(name, 0) + 1
    return name


def _compile_lookup(spec: Any, scope: Scope) -> Stage:
    if not isinstance(spec, Mapping):
        message = f"the $lookup stage specification must be an object, but found {type_name(spec)}"
        raise DocumentError(message, Code.FailedToParse)
    check_fields("$lookup", spec, {"from", "localField", "foreignField", "let", "pipeline", "as"}, {"as"})
    if ("localField" in spec) != ("foreignField" in spec) or not ("localField" in spec or "pipeline" in spec):
        message = "$lookup requires both or neither of 'localField' and 'foreignField' to be specified"
        raise DocumentError(message, Code.FailedToParse)
    if "from" not in spec and "pipeline" not in spec:
        raise DocumentError("must specify 'pipeline' when 'from' is empty", Code.FailedToParse)
    name = _name_of_collection("$lookup", spec["from"], scope) if "from" in spec else None
    target = check_path(_string("$lookup", spec, "as"))
    define = _compile_let(spec.get("let", {}), scope)
    inner = scope.compile_pipeline(spec["pipeline"], "$lookup", spec.get("let", ())) if "pipeline" in spec else None
    fields = [_string("$lookup", spec, part) for part in ("localField", "foreignField") if part in spec]
    list(map(check_path, fields))
    search = _compile_search(fields, spec.get("pipeline"), spec.get("let", {}))
    is_same_for_all = not fields and not spec.get("let")

    def start(context: Context) -> Step:
        foreign = context.foreign.get(name, []) if name is not None else []
        find = search(foreign)
        memory = Memory(LOOKUP_MEMORY)

        def results(document: Document) -> list[Document]:
            nonlocal memory
            memory, variables = Memory(LOOKUP_MEMORY), define(document, context)
            found = find(document, variables)
            if inner is None:
                memory.add(None, 16 * len(found))
                return found
            joined = []
            for result in inner(context._replace(variables=context.variables | variables)).run(found):
                memory.add(result)
                joined.append(result)
            return joined

        if is_same_for_all:
            once = functools.cache(lambda: results({}))
            return Each(lambda documents: (with_value(document, target, list(once())) for document in documents))
        return Each(lambda documents: (with_value(document, target, list(results(document))) for document in documents))

    return start


Find = Callable[[Document, Mapping[str, Any]], list[Document]]  # the document and the variables of `let`


def _compile_search(fields: list[str], stages: Any, let: Mapping[str, Any]) -> Callable[[list[Document]], Find]:
    """Return what finds the foreign documents that can belong to a document."""
    equal = equal_parts(stages, let)

    def search(foreign: list[Document]) -> Find:
        if fields:
            index = ForeignIndex(foreign, fields[1])
            return lambda document, variables: index.find(local_values(document, fields[0]))
        if equal is not None:
            groups, wanted = EqualDocuments(foreign, compile_expression(equal[0])), compile_expression(equal[1], let)
            return lambda document, variables: groups.find(wanted(document, variables))
        return lambda document, variables: foreign

    return search


def _string(stage: str, spec: Mapping[str, Any], name: str) -> str:
    value = spec[name]
    if not is_string(value) or type_name(value) != "string":
        message = f"{stage} argument '{name}' must be a string, found {type_name(value)}"
        raise DocumentError(f"{message}: {shown(value)}", Code.FailedToParse)
    return value


def _compile_let(spec: Any, scope: Scope) -> Callable[[Document, Context], dict[str, Any]]:
    if not isinstance(spec, Mapping):
        message = f"BSON field '$lookup.let' is the wrong type '{type_name(spec)}', expected type 'object'"
        raise DocumentError(message, Code.TypeMismatch)
    scope.compile({"$let": {"vars": spec, "in": None}})  # checks the names
    values = {name: scope.compile(value) for name, value in spec.items()}
    return lambda document, context: {name: value(document, context.variables) for name, value in values.items()}


def _compile_graph_lookup(spec: Any, scope: Scope) -> Stage:
    required = ("from", "as", "startWith", "connectFromField", "connectToField")
    if not isinstance(spec, Mapping):
        message = f"the $graphLookup stage specification must be an object, but found {type_name(spec)}"
        raise DocumentError(message, Code.FailedToParse)
    unknown = set(spec) - {*required, "maxDepth", "depthField", "restrictSearchWithMatch"}
    if unknown:
        raise DocumentError(f"Unknown argument to $graphLookup: {min(unknown)}", 40104)
    if any(name not in spec for name in required):
        message = "$graphLookup requires 'from', 'as', 'startWith', 'connectFromField', and 'connectToField'"
        raise DocumentError(f"{message} to be specified.", 40105)
    name = _name_of_collection("$graphLookup", spec["from"], scope)
    target, first = check_path(_string("$graphLookup", spec, "as")), scope.compile(spec["startWith"])
    link, key = (_string("$graphLookup", spec, part) for part in ("connectFromField", "connectToField"))
    depth_path = check_path(_string("$graphLookup", spec, "depthField")) if "depthField" in spec else None
    max_depth = _max_depth(spec["maxDepth"]) if "maxDepth" in spec else None
    matches = compile_match(spec.get("restrictSearchWithMatch", {}), scope)

    def start(context: Context) -> Step:
        foreign = [item for item in each(context.foreign.get(name, [])) if matches(item, context.variables)]
        index = ForeignIndex(foreign, key)
        held = Hold()

        def join(document: Document) -> Document:
            value = first(document, context.variables)
            values = [] if value is MISSING else value if isinstance(value, list) else [value]
            reached = index.reachable(values, link, max_depth)
            held.add((VALUE_BYTES if depth_path is None else 2 * OBJECT_BYTES) * len(reached) - held.size)
            if depth_path is not None:
                reached = [(with_value(item, depth_path, Int64(depth)), depth) for item, depth in each(reached)]
            return with_value(document, target, [item for item, _ in reached])

        return Each(lambda documents: map(join, documents))

    return start


def _max_depth(value: Any) -> int:
    depth = to_integer(value)
    if depth is None:
        raise DocumentError(f"maxDepth requires an integral argument, found: {shown(value)}", 40102)
    if depth < 0:
        raise DocumentError(f"maxDepth requires a nonnegative argument, found: {depth}", 40101)
    return depth


def _compile_union(spec: Any, scope: Scope) -> Stage:
    if is_string(spec):
        spec = {"coll": spec}
    if not isinstance(spec, Mapping):
        message = f"the $unionWith stage specification must be an object or string, but found {type_name(spec)}"
        raise DocumentError(message, Code.FailedToParse)
    check_fields("$unionWith", spec, {"coll", "pipeline"}, set())
    if not is_string(spec.get("coll", "")):
        message = f"BSON field '$unionWith.coll' is the wrong type '{type_name(spec['coll'])}', expected type 'string'"
        raise DocumentError(message, Code.TypeMismatch)
    if "coll" not in spec and "pipeline" not in spec:
        message = "$unionWith stage without explicit collection must have a pipeline with $documents as first stage"
        raise DocumentError(message, Code.FailedToParse)
    name = _name_of_collection("$unionWith", spec["coll"], scope) if "coll" in spec else ""
    inner = scope.compile_pipeline(spec.get("pipeline", []), "$unionWith")

    return lambda context: _Appended(lambda: inner(context).run(context.foreign.get(name, [])))


class _Appended(Step):
    """Passes all documents on, and then gives others."""

    def __init__(self, others: Callable[[], Iterable[Document]]) -> None:
        self._others = others

    def finish(self) -> Iterable[Document]:
        return self._others()


def _compile_facet(spec: Any, scope: Scope) -> Stage:
    if not isinstance(spec, Mapping) or not spec:
        message = f"the $facet specification must be a non-empty object, but found: $facet: {shown(spec)}"
        raise DocumentError(message, 40169)
    for name, stages in spec.items():
        if not isinstance(stages, list):
            raise DocumentError(f"arguments to $facet must be arrays, {name} is type {type_name(stages)}", 40170)
    facets = {check_field(name): scope.compile_pipeline(stages, "$facet") for name, stages in spec.items()}

    return lambda context: _Facets({name: stages(context) for name, stages in facets.items()})


class _Facets(Step):
    """Gives one document with the results of several pipelines."""

    def __init__(self, chains: Mapping[str, Chain]) -> None:
        self._chains = chains
        self._memory = Memory(FACET_MEMORY)
        self._results: dict[str, list[Document]] = {name: [] for name in chains}

    def feed(self, documents: Iterable[Document]) -> Iterable[Document]:
        given = iter(documents)
        while batch := Batch(given, _FACET_DOCUMENTS):
            for name, chain in each(self._chains.items()):
                self._keep(name, chain.feed(batch))
        return ()

    def _keep(self, name: str, results: Iterable[Document]) -> None:
        for result in results:
            self._memory.add(result)
            self._results[name].append(result)

    def finish(self) -> Iterable[Document]:
        for name, chain in self._chains.items():
            self._keep(name, chain.finish())
        return [dict(self._results)]


def _compile_documents(spec: Any, scope: Scope) -> Stage:
    values = scope.compile(spec)

    def read(context: Context) -> list[Document]:
        found = values({}, context.variables)
        if not isinstance(found, list) or not all(isinstance(item, Mapping) for item in each(found)):
            raise DocumentError("an array of objects is expected as the argument of $documents", 5858203)
        return found

    return lambda context: _Appended(lambda: read(context))


STAGES: Final[dict[str, Callable[[Any, Scope], Stage]]] = {
    "$lookup": _compile_lookup,
    "$graphLookup": _compile_graph_lookup,
    "$unionWith": _compile_union,
    "$facet": _compile_facet,
    "$documents": _compile_documents,
}
