"""The stages that read other collections or contain pipelines, such as `$lookup`, `$unionWith` and `$facet`."""

from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from functools import cache, partial
from itertools import islice
from typing import Any, Final, NamedTuple, cast

from bson import Int64

from zkv.documents import limits
from zkv.documents.aggregation.conditions import query_part
from zkv.documents.aggregation.join_keys import Equality, Values, by_key, elements, equal_fields, field_key
from zkv.documents.aggregation.joins import Join
from zkv.documents.aggregation.lookups import Lookup, Wanted, plan_lookup
from zkv.documents.aggregation.pushdown import leading_find
from zkv.documents.aggregation.stage import (
    Batch,
    Chain,
    Context,
    Document,
    Item,
    Memory,
    QualifiedName,
    Scope,
    Stage,
    Stages,
    Step,
    Wait,
)
from zkv.documents.aggregation.stages.geo_near import GEO_NEAR
from zkv.documents.aggregation.stages.selecting import Matches, compile_match
from zkv.documents.aggregation.stages.shaping import check_fields, with_value
from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions import Evaluate, Variables
from zkv.documents.expressions.compiler import check_field, check_path
from zkv.documents.meter import Hold, each, tick
from zkv.documents.query.used_paths import is_random
from zkv.documents.scalars.numbers import to_integer
from zkv.documents.scalars.sizes import (
    OBJECT_BYTES,
    VALUE_BYTES,
)
from zkv.documents.scalars.types import shown, type_name
from zkv.documents.spilling.sorter import measured
from zkv.documents.spilling.table import Table, key_bytes
from zkv.documents.values import MISSING
from zkv.documents.values.order import is_string

LOOKUP_MEMORY = "$lookup needs more than 104857600 bytes for the documents that match one document"
GRAPH_MEMORY = "$graphLookup needs more than 104857600 bytes for the documents that one document leads to"
_FIRST_BATCH: Final = 16  # documents; a `$limit` can follow the join
BRANCH: Final = "\0branch"  # in a document that only this branch of `$facet` gets; no field of BSON can have this name
_FACET_DOCUMENTS: Final = 1_000  # that each pipeline gets at once
FACET_MEMORY = "$facet needs more than 104857600 bytes for its documents"


def _name_of_collection(stage: str, name: Any, scope: Scope) -> str:
    """Check a string or `{db, coll}`, count it in `scope.foreign` as a collection that is read, and return it."""
    if isinstance(name, Mapping):
        if name.keys() != {"db", "coll"} or {*map(type_name, name.values())} != {"string"}:
            message = f"{stage} with syntax {{from: {{db:<>, coll:<>}},..}} is not supported"
            raise DocumentError(f"{message} for {shown(name)}", Code.FailedToParse)
        name = QualifiedName.of(name["db"], name["coll"])
    elif not is_string(name) or type_name(name) != "string":  # JavaScript is a subclass
        message = f"{stage} 'from' field must be a string, but found {type_name(name)}"
        raise DocumentError(message, Code.FailedToParse)
    scope.foreign[name] = scope.foreign.get(name, 0) + 1
    return cast(str, name)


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
    let = spec.get("let", {})
    inner = scope.compile_pipeline(spec.get("pipeline", []), "$lookup", let, None if "localField" in spec else name)
    fields = [_string("$lookup", spec, part) for part in ("localField", "foreignField") if part in spec]
    list(map(check_path, fields))
    if not fields and not let and not is_random(spec["pipeline"]):
        return partial(_SameForAll, target, name, _compile_read(name, inner))
    lookup = _Lookup(target, define, inner, _unwinds(*scope.following, spec["as"]))
    if _has_own_input(inner):
        lookup = lookup._replace(equality=equal_fields(*fields) if fields else None)
    elif scope.is_checked and name is not None:
        plan = partial(plan_lookup, name, fields, inner, scope.names.union(let))
        lookup = lookup._replace(plan=plan(), fallback=cache(partial(plan, joins_by_variables=False)))
    return lambda context: _InBatches(lookup, context)


def _has_own_input(inner: Stages) -> bool:
    """Return whether the first stage produces the documents, so that the collection must not be fed into it."""
    return bool(inner.parsed) and inner.parsed[0][0] in ("$documents", GEO_NEAR)


def _unwinds(name: str, spec: Any, path: str) -> bool:
    """Return whether the next stage is an `$unwind` of the joined array at `path`, without `includeArrayIndex`.

    The join then need not build the whole array.
    """
    if isinstance(spec, Mapping) and "includeArrayIndex" not in spec:
        spec = spec.get("path")
    return name == "$unwind" and spec == f"${path}"


def _compile_read(name: str | None, inner: Stages) -> Callable[[Context], Iterator[Item]]:
    """Return a function that runs `inner` on the collection `name`, or without input if it needs none."""

    def read(context: Context) -> Iterator[Item]:
        if name is None or _has_own_input(inner):
            yield from inner(context).run(())
            return
        query, rest = leading_find(inner.parsed, context.variables)
        yield from inner.after(len(inner.parsed) - len(rest))(context).run(context.foreign.find(name, query))

    return read


def _collected(items: Iterable[Item], memory: Memory) -> Generator[Wait, None, list[Document]]:
    found: list[Document] = []
    for item in items:
        if isinstance(item, Wait):
            yield item
        else:
            memory.add(item)
            found.append(item)
    return found


class _SameForAll(Step):
    """A `$lookup` that does not depend on the input document. It runs only once, unless `name` is a random view."""

    waits = True

    def __init__(
        self, target: list[str], name: str | None, read: Callable[[Context], Iterator[Item]], context: Context
    ) -> None:
        self._target = target
        self._name = name
        self._read = read
        self._context = context
        self._found: list[Document] | None = None

    def feed(self, documents: Iterable[Document]) -> Iterator[Item]:
        for document in documents:
            if self._found is None or (self._name is not None and self._context.foreign.is_random(self._name)):
                self._memory = Memory(LOOKUP_MEMORY)
                self._found = yield from _collected(self._read(self._context), self._memory)
            yield with_value(document, self._target, list(self._found))


class _Lookup(NamedTuple):
    """A compiled `$lookup`. `plan` is None if its pipeline `inner` needs no input.

    `equality` then has `localField` and `foreignField`, if given. It selects among the results of the first stage.

    `is_unwound` says that an `$unwind` of the result follows. Each match is then passed on in a document of its own, so
    the number of matches is not limited by memory.

    `fallback` gives the plan for a document whose values cannot be computed. It leaves the equalities to the pipeline,
    which raises their error unless another condition prevents that.
    """

    target: list[str]
    define: Callable[[Document, Context], dict[str, Any]]
    inner: Stages
    is_unwound: bool
    plan: Lookup | None = None
    fallback: Callable[[], Lookup] | None = None
    equality: Equality | None = None

    def wanted(self, document: Document, context: Context, held: Hold) -> Wanted:
        own = self.define(document, context)
        held.add(measured([document, own] if own else document).in_memory)
        variables = context.variables | own if own else context.variables
        return Wanted(document, variables, {} if self.plan is None else self.plan.values(document, variables))

    def load(self, batch: list[Wanted], values: Values, context: Context) -> Generator[Wait, None, Table | None]:
        return None if self.plan is None else (yield from self.plan.load(batch, values, context))

    def join(self, wanted: Wanted, table: Table | None, context: Context) -> Iterator[Item]:
        memory, plan = Memory(LOOKUP_MEMORY), self.plan
        if wanted.values is None:
            assert self.fallback is not None
            plan = self.fallback()
            wanted = Wanted(wanted.document, wanted.variables, plan.values(wanted.document, wanted.variables))
            table = yield from plan.load([wanted], wanted.values or {}, context)
        if plan is not None and context.foreign.is_random(plan.join.collection):
            table = None  # each document gets a draw of its own
        items: Iterable[Item] = () if plan is None else plan.found(wanted, table, context)
        inner = self.inner if plan is None else plan.stages
        if self.equality is not None:
            items, inner = self._equal_results(self.equality, wanted, context), inner.after(1)
        if inner.stages:
            items = inner(context._replace(variables=wanted.variables)).run(items)
        if self.is_unwound:
            yield from self._singly(wanted.document, items)
            return
        if inner.stages or table is None or not table.is_in_memory:
            found: list[Any] = yield from _collected(items, memory)
        else:
            found = list(items)
            memory.held.add(VALUE_BYTES * len(found))
        yield with_value(wanted.document, self.target, found)

    def _equal_results(self, equality: Equality, wanted: Wanted, context: Context) -> Iterator[Item]:
        values = by_key(equality.values(wanted.document, wanted.variables) or ())
        for item in self.inner.stages[0](context._replace(variables=wanted.variables)).finish():
            tick()
            if isinstance(item, Wait) or not values.keys().isdisjoint(equality.key.keys(item)):
                yield item

    def _singly(self, document: Document, items: Iterable[Item]) -> Iterator[Item]:
        is_empty = True
        for item in items:
            is_empty = is_empty and isinstance(item, Wait)
            yield item if isinstance(item, Wait) else with_value(document, self.target, [item])
        if is_empty:
            yield with_value(document, self.target, [])


class _Graph(NamedTuple):
    """A compiled `$graphLookup`, which follows references between documents recursively.

    The search starts with the values of `first`, and continues with those at the path `link` of each found document
    that `matches`. The found documents go into an array at `target`.
    """

    source: Join
    target: list[str]
    first: Evaluate
    link: str
    matches: Matches
    max_depth: int | None
    depth_path: list[str] | None

    def wanted(self, document: Document, context: Context, held: Hold) -> Wanted:
        held.add(measured(document).in_memory)
        value = self.first(document, context.variables)
        return Wanted(document, {}, by_key([] if value is MISSING else value if isinstance(value, list) else [value]))

    def load(self, batch: list[Wanted], values: Values, context: Context) -> Generator[Wait, None, Table | None]:
        return (yield from self.source.start(context).all_if_cheaper(values)) or (
            yield from self._search(values, context)
        )

    def _search(self, values: Values, context: Context) -> Generator[Wait, None, Table | None]:
        return self.source.start(context).some(values, lambda found: elements(found, self.link), self.max_depth)

    def join(self, wanted: Wanted, table: Table | None, context: Context) -> Iterator[Item]:
        assert wanted.values is not None
        table = table or (yield from self._search(wanted.values, context))
        if table is None:
            raise DocumentError(GRAPH_MEMORY, Code.QueryExceededMemoryLimitNoDiskUseAllowed)
        memory = Memory(GRAPH_MEMORY)
        found = []
        for document, depth in self._reached(table, wanted.values, context.variables):
            memory.add(None if table.is_in_memory else document, 2 * OBJECT_BYTES)
            found.append(document if self.depth_path is None else with_value(document, self.depth_path, Int64(depth)))
        yield with_value(wanted.document, self.target, found)

    def _reached(self, table: Table, values: Values, variables: Variables) -> Iterator[tuple[Document, int]]:
        """Search the table breadth-first from `values`, and yield each matching document once, with its depth."""
        seen: set[Any] = set()
        depth = 0
        while values and (self.max_depth is None or depth <= self.max_depth):
            new, values = [one for one in table.find(values) if one not in seen], {}
            seen.update(new)
            for document in map(table.value, each(new)):
                if self.matches(document, variables):
                    values |= by_key(elements(document, self.link))
                    yield document, depth
            depth += 1


class _InBatches(Step):
    """Runs a join for a batch of input documents at a time. The batch size grows while the matches fit into memory."""

    waits = True

    def __init__(self, stage: _Lookup | _Graph, context: Context) -> None:
        self._stage = stage
        self._context = context
        self._size = _FIRST_BATCH

    def feed(self, documents: Iterable[Document]) -> Iterator[Item]:
        given = iter(documents)
        while True:
            batch, values, held = self._next_batch(given)
            if not batch:
                return
            table = yield from self._load(batch, values)
            for wanted in each(batch):
                yield from self._stage.join(wanted, table, self._context)
            del batch, values, held, table  # before the next ones are read

    def _next_batch(self, given: Iterator[Document]) -> tuple[list[Wanted], Values, Hold]:
        batch: list[Wanted] = []
        values: Values = {}
        held = Hold()
        for document in islice(given, min(self._size, limits.JOIN_VALUES)):
            batch.append(wanted := self._stage.wanted(document, self._context, held))
            if wanted.values:
                values |= wanted.values
                held.add(sum(map(key_bytes, each(wanted.values))))
            if held.size > limits.SPILL_BYTES // 4:
                break
        return batch, values, held

    def _load(self, batch: list[Wanted], values: Values) -> Generator[Wait, None, Table | None]:
        count = len(batch)
        table = yield from self._stage.load(batch, values, self._context)
        if table is not None and table.is_in_memory:
            self._size = max(self._size, 2 * count)
        elif count > 1:
            self._size = max(count // 4, 2)
        return table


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
    if not scope.is_checked:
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
    if key.startswith("$"):  # a filter would take it for an operator
        check_path(key)
    max_depth = _max_depth(spec["maxDepth"]) if "maxDepth" in spec else None
    restriction = spec.get("restrictSearchWithMatch", {})
    matches = compile_match(restriction, scope)
    source = Join(name, query_part(restriction, {})[0], [field_key(key)])
    graph = _Graph(source, target, first, link, matches, max_depth, depth_path)
    return lambda context: _InBatches(graph, context)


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
    check_fields("$unionWith", spec, {"coll", "pipeline", *(["db"] if "coll" in spec else [])}, set())
    if not is_string(spec.get("coll", "")):
        message = f"BSON field '$unionWith.coll' is the wrong type '{type_name(spec['coll'])}', expected type 'string'"
        raise DocumentError(message, Code.TypeMismatch)
    if "coll" not in spec and "pipeline" not in spec:
        message = "$unionWith stage without explicit collection must have a pipeline with $documents as first stage"
        raise DocumentError(message, Code.FailedToParse)
    given = {"db": spec["db"], "coll": spec["coll"]} if "db" in spec else spec.get("coll")
    name = _name_of_collection("$unionWith", given, scope) if "coll" in spec else None
    read = _compile_read(name, scope.compile_pipeline(spec.get("pipeline", []), "$unionWith", collection=name))
    return lambda context: _Appended(lambda: read(context))


class _Appended(Step):
    """Passes its input on, and then appends further documents, as `$unionWith` and `$documents` do."""

    waits = True

    def __init__(self, others: Callable[[], Iterable[Item]]) -> None:
        self._others = others

    def finish(self) -> Iterable[Item]:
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
    """Runs `$facet`: feeds the same input to several pipelines, and yields one document with their result arrays."""

    waits = True

    def __init__(self, chains: Mapping[str, Chain]) -> None:
        self._chains = chains
        self._memory = Memory(FACET_MEMORY)
        self._results: dict[str, list[Document]] = {name: [] for name in chains}

    def feed(self, documents: Iterable[Document]) -> Iterator[Item]:
        given = iter(documents)
        while batch := Batch(given, _FACET_DOCUMENTS):
            for name, chain in each(self._chains.items()):
                own = [one for one in batch if one.get(BRANCH, name) == name]
                self._results[name] += yield from _collected(chain.feed(own), self._memory)

    def finish(self) -> Iterator[Item]:
        for name, chain in self._chains.items():
            self._results[name] += yield from _collected(chain.finish(), self._memory)
        yield dict(self._results)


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
