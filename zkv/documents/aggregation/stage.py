"""The interfaces through which the stages of a pipeline run, and the accounting of their memory.

A `Stage` is compiled once, and makes a `Step` for each run. A `Chain` streams documents through the steps, so a
pipeline needs memory only for what its stages keep. Stages do no I/O: one that needs another collection yields a `Wait`
among its documents. The Wait bypasses the later stages, and the caller of the chain performs the reads.
"""

from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from itertools import groupby, islice
from typing import Any, Final, NamedTuple, Protocol, cast

from bson import Int64, ObjectId

from zkv.core.client.steps import Steps
from zkv.documents import limits
from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions import Evaluate, compile_expression
from zkv.documents.meter import Hold, each, tick
from zkv.documents.scalars.sizes import (
    VALUE_BYTES,
    size_of,
)
from zkv.documents.spilling.temporary_files import Disk
from zkv.limits import WORK_BYTES_MAX

# The stages of MongoDB. Those without an implementation are refused as not supported, all other names as unknown.
STAGE_NAMES: Final = frozenset(
    (
        "$addFields",
        "$bucket",
        "$bucketAuto",
        "$changeStream",
        "$changeStreamSplitLargeEvent",
        "$collStats",
        "$count",
        "$currentOp",
        "$densify",
        "$documents",
        "$facet",
        "$fill",
        "$geoNear",
        "$graphLookup",
        "$group",
        "$indexStats",
        "$limit",
        "$listLocalSessions",
        "$listSampledQueries",
        "$listSearchIndexes",
        "$listSessions",
        "$lookup",
        "$match",
        "$merge",
        "$out",
        "$planCacheStats",
        "$project",
        "$redact",
        "$replaceRoot",
        "$replaceWith",
        "$sample",
        "$search",
        "$searchMeta",
        "$set",
        "$setWindowFields",
        "$shardedDataDistribution",
        "$skip",
        "$sort",
        "$sortByCount",
        "$unionWith",
        "$unset",
        "$unwind",
        "$vectorSearch",
    )
)

_SMALL_TYPES: Final = frozenset((type(None), bool, int, float, Int64, ObjectId, datetime))
_FEW_FIELDS: Final = 100  # a copy of a document with more counts for the process
_FIELD_BYTES: Final = 7  # of BSON, around a value

Document = dict[str, Any]


class Wait:
    """A request from a stage to the caller of the pipeline, to read from the cluster.

    The caller runs `steps` and sets `result` before it takes the next item. `is_of_source` says that the steps read the
    pipeline's own collection.
    """

    __slots__ = ("is_of_source", "result", "steps")

    def __init__(self, steps: Steps[Any], *, is_of_source: bool = False) -> None:
        self.is_of_source = is_of_source
        self.steps = steps
        self.result: Any = None


Item = Document | Wait


def waiting[T](steps: Steps[T], *, is_of_source: bool = False) -> Generator[Wait, None, T]:
    """Yield a Wait for the steps, and return their result once the caller of the pipeline has run them."""
    wait = Wait(steps, is_of_source=is_of_source)
    yield wait
    result, wait.result = wait.result, None
    return cast(T, result)


class Find(NamedTuple):
    """A query for the documents of a collection: filter, sort order, skip and limit. A `limit` of 0 means none."""

    filter: Mapping[str, Any]
    sort: Mapping[str, Any] = {}
    skip: int = 0
    limit: int = 0


class QualifiedName(str):
    """The name of a collection that a stage gives with its database. `Collections` decides whether that is allowed."""

    __slots__ = ()

    @classmethod
    def of(cls, database: str, collection: str) -> "QualifiedName":
        """Join the names by a NUL, which neither can have."""
        return cls(f"{database}\0{collection}")

    @property
    def database(self) -> str:
        """The name of the database."""
        return self.partition("\0")[0]

    @property
    def collection(self) -> str:
        """The name of the collection."""
        return self.partition("\0")[2]


class Collections(Protocol):
    """The interface through which stages read other collections of the database."""

    @property
    def documents_examined(self) -> int:
        """The number of documents that all queries have read so far, including those that did not match."""

    def find(self, name: str, query: Find) -> Iterator[Item]:
        """Yield the documents of the collection `name` that the query finds, and a Wait wherever a read is needed."""

    def is_random(self, name: str) -> bool:
        """Return whether an earlier read has found `name` to be a view that draws random numbers."""

    def rows_read(self, name: str, query: Find) -> Steps[list[object]]:
        """Return a value for each plan of the query, without running it. Plans with equal values read the same rows."""

    def run_all(self, operations: Sequence[Steps[None]]) -> Steps[object]:
        """Run operations that read collections, with shared round trips where that is possible."""

    def count(self, name: str) -> Steps[int]:
        """Return an estimate of the number of documents that a scan of the collection reads."""

    def location_key(self, name: str) -> Steps[str]:
        """Return the field whose geospatial index `$geoNear` uses if it has no `key`. Raises DocumentError."""


class Context(NamedTuple):
    """What all stages share during one run of a pipeline.

    `foreign` reads other collections. `disk` is None if stages may not use temporary files. `shared` has the readers of
    joins and their choices of how to read: see `Join.start`.
    """

    foreign: Collections
    variables: dict[str, Any]
    disk: Disk | None
    shared: dict[int, Any]


class Step:
    """The state of one stage during one run. This base class passes all documents on unchanged."""

    is_full = False  # whether further documents make no difference
    waits = False  # whether its results can have a Wait

    def feed(self, documents: Iterable[Document]) -> Iterable[Item]:
        """Take some input documents, and return the output that is already known."""
        return documents

    def finish(self) -> Iterable[Item]:
        """Return the remaining output, after the last input document."""
        return ()


class Each(Step):
    """A step that changes or drops documents one by one."""

    def __init__(self, change: Callable[[Iterable[Document]], Iterable[Document]]) -> None:
        self._change = change

    def feed(self, documents: Iterable[Document]) -> Iterable[Document]:
        """Return the changed documents."""
        return self._change(documents)


def _passing() -> Callable[[Document], Document]:
    """Return a function that ticks for each document that enters a step, and counts the memory of a wide one."""
    last: list[Hold | None] = [None]

    def passes(document: Document) -> Document:
        tick()
        last[0] = Hold(VALUE_BYTES * len(document)) if len(document) > _FEW_FIELDS else None
        return document

    return passes


class Chain(Step):
    """Runs several steps in sequence. The results of `feed` and `finish` are lazy, so the caller must consume them."""

    def __init__(self, steps: list[Step]) -> None:
        self.waits = any(step.waits for step in steps)
        self._steps = steps

    @property
    def is_full(self) -> bool:  # type: ignore[override]  # computed here
        """Whether any step, such as a satisfied `$limit`, needs no more documents, so that the input can stop."""
        return self._is_full(0)

    def feed(self, documents: Iterable[Document]) -> Iterable[Item]:
        """Return the lazy output of passing the documents through all steps. It can contain Waits."""
        return self._feed(documents, 0)

    def finish(self) -> Iterator[Item]:
        """Finish the steps in order, pass the last output of each through the later steps, and yield the results."""
        for place, step in enumerate(each(self._steps), 1):
            if step.waits:
                yield from self._feed_between_waits(step.finish(), place)
            elif results := step.finish():
                yield from self._feed(cast(Iterable[Document], results), place)

    def run(self, items: Iterable[Item]) -> Iterator[Item]:
        """Feed all items, finish, and yield the results. It stops reading input once a `$limit` is satisfied."""
        yield from self._feed_between_waits(items, 0)
        yield from self.finish()

    def _is_full(self, first: int) -> bool:
        return any(step.is_full for step in self._steps[first:])

    def _feed(self, documents: Iterable[Document], first: int) -> Iterable[Item]:
        for place, step in enumerate(self._steps[first:], first + 1):
            results = step.feed(map(_passing(), documents))
            if step.waits:
                return self._feed_between_waits(results, place)
            documents = cast(Iterable[Document], results)
        return documents

    def _feed_between_waits(self, items: Iterable[Item], first: int) -> Iterator[Item]:
        if self._is_full(first):
            return
        for kind, some in groupby(items, type):
            documents = cast(Iterable[Document], some)
            yield from documents if kind is Wait else self._feed(documents, first)
            if self._is_full(first):
                return


Stage = Callable[[Context], Step]
ParsedStages = list[tuple[str, Any]]  # names and specifications


class OwnStage:
    """The specification of a stage that the store has compiled, and that no stage moves past. `explain` has `shown`."""

    def __init__(self, shown: Mapping[str, Any], start: Stage) -> None:
        self.shown = shown
        self.start = start


class Stages(NamedTuple):
    """A compiled pipeline. `parsed` has the name and specification of each stage, and `stages` its compiled form."""

    parsed: ParsedStages
    stages: Sequence[Stage]

    def __call__(self, context: Context) -> Chain:
        """Return a Chain with a new Step for each stage, for one run of the pipeline."""
        return Chain([stage(context) for stage in each(self.stages)])

    def after(self, count: int) -> "Stages":
        """Return the pipeline without its first `count` stages."""
        return Stages(self.parsed[count:], self.stages[count:])


class Scope(NamedTuple):
    """What the compiler of a stage knows about its surroundings, such as the variables (`names`) that it may use."""

    names: frozenset[str]
    compile_stages: Callable[[Any, Any], Stages]  # (stages, Scope)
    foreign: dict[str, int]  # counts the stages that read another collection, by its name
    within: str = ""  # the stage around this one, such as $facet
    collection: str | None = None  # the collection that this inner pipeline reads from its start, if any
    following: tuple[str, Any] = ("", None)  # the next stage, which is not checked yet
    is_checked: bool = False  # an earlier compilation has accepted all stages, so they can be reordered

    def compile(self, spec: Any) -> Evaluate:
        """Compile an expression that may use the variables of this scope."""
        return compile_expression(spec, self.names)

    def compile_pipeline(
        self, stages: Any, within: str, names: Iterable[str] = (), collection: str | None = None
    ) -> Stages:
        """Compile the pipeline nested in the stage `within`, such as `$lookup`, with the further variables `names`.

        `collection` names the collection that the nested pipeline reads from its start, if any.
        """
        return self.compile_stages(
            stages, self._replace(names=self.names.union(names), within=within, collection=collection)
        )


class Memory:
    """Counts the values that one stage keeps, against the limit of a stage and the budget of the process.

    `encoded` is their size as BSON. Above STAGE_BYTES_MAX, `add` fails with `message`. `held` counts their size in
    memory.
    """

    __slots__ = ("_message", "encoded", "held")

    def __init__(self, message: str) -> None:
        self.encoded = 0
        self.held = Hold()
        self._message = message

    def add(self, value: Any, beside: int = 0) -> int:
        """Count a value and `beside` further bytes of memory, and return the value's size as a BSON field.

        Raises DocumentError if the stage then exceeds STAGE_BYTES_MAX.
        """
        size = size_of(value, most=limits.STAGE_BYTES_MAX)
        self.encoded += size.encoded + _FIELD_BYTES
        if self.encoded > limits.STAGE_BYTES_MAX:
            raise DocumentError(self._message, Code.QueryExceededMemoryLimitNoDiskUseAllowed)
        self.held.add(size.in_memory + beside)
        return size.encoded + _FIELD_BYTES

    def keep(self, value: Any, *, is_spare: bool = False) -> "Kept | None":
        """Count a value for as long as the returned object exists. For a value of small, fixed size, return None.

        Like `add`, this raises above the limit of the stage. With `is_spare`, the value counts only for the process,
        and not against that limit.
        """
        if type(value) in _SMALL_TYPES:
            return None
        before = self.held.size
        if is_spare:
            size = size_of(value, most_in_memory=WORK_BYTES_MAX).in_memory
            self.held.add(size)
            return Kept(self, 0, size)
        return Kept(self, self.add(value), self.held.size - before)


class Kept:
    """The receipt for a value that `Memory.keep` has counted. When it is deleted, the bytes are given back."""

    __slots__ = ("_encoded", "_in_memory", "_memory")

    def __init__(self, memory: Memory, encoded: int, in_memory: int) -> None:
        self._memory = memory
        self._encoded = encoded
        self._in_memory = in_memory

    def __del__(self) -> None:
        self._memory.encoded -= self._encoded
        self._memory.held.add(-self._in_memory)


class Batch(list[Document]):
    """A list of the next documents of an iterator, whose memory counts for the process while the list exists.

    It ends at `count` documents, once they use more than RESULT_BYTES_MAX, or when `is_enough` returns true.
    """

    def __init__(self, documents: Iterator[Document], count: int, is_enough: Callable[[], bool] = bool) -> None:
        self._hold = Hold()
        for document in islice(documents, count):
            self._hold.add(size_of(document, most_in_memory=WORK_BYTES_MAX).in_memory)
            self.append(document)
            if self._hold.size > limits.RESULT_BYTES_MAX or is_enough():
                break


def check_length(stages: list[Any]) -> None:
    """Refuse a pipeline with too many stages."""
    if len(stages) > limits.PIPELINE_STAGES_MAX:
        raise DocumentError(f"Pipeline length must be no longer than {limits.PIPELINE_STAGES_MAX} stages", 7749501)


def parse_stage(stage: Any) -> tuple[str, Any]:
    """Split `{name: specification}` into its two parts. Raises DocumentError for another form or an unknown name."""
    if not isinstance(stage, Mapping):
        raise DocumentError("Each element of the 'pipeline' array must be an object", Code.TypeMismatch)
    if len(stage) != 1:
        raise DocumentError("A pipeline stage specification object must contain exactly one field.", 40323)
    ((name, spec),) = stage.items()
    if name not in STAGE_NAMES and not isinstance(spec, OwnStage):
        raise DocumentError(f"Unrecognized pipeline stage name: '{name}'", 40324)
    return name, spec
