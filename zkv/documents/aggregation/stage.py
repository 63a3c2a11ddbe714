"""What a stage is, and what it may use beside the documents.

Documents come in parts, so that a pipeline over many of them needs memory only for what its stages keep. A stage
that reads another collection yields a `Wait` between its documents. Only the caller of the chain gets it.
"""

from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from itertools import groupby, islice
from typing import Any, Final, NamedTuple, Protocol, TypeVar, cast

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
from zkv.documents.spilling.files import Disk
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

T = TypeVar("T")
Document = dict[str, Any]


class Wait:
    """Requests that a stage needs. The caller runs `steps` and sets `result` before it takes the next item.

    `is_of_source`: they read the collection of the pipeline itself.
    """

    __slots__ = ("is_of_source", "result", "steps")

    def __init__(self, steps: Steps[Any], *, is_of_source: bool = False) -> None:
        self.is_of_source = is_of_source
        self.steps = steps
        self.result: Any = None


Item = Document | Wait


def waiting(steps: Steps[T], *, is_of_source: bool = False) -> Generator[Wait, None, T]:
    """Return the result of the steps, which the caller of the pipeline runs."""
    wait = Wait(steps, is_of_source=is_of_source)
    yield wait
    result, wait.result = wait.result, None
    return cast(T, result)


class Find(NamedTuple):
    """A query. `limit` is 0 if there is none."""

    filter: Mapping[str, Any]
    sort: Mapping[str, Any] = {}
    skip: int = 0
    limit: int = 0


class Collections(Protocol):
    """The other collections of the database."""

    def find(self, name: str, query: Find) -> Iterator[Item]:
        """Yield the documents of a query."""

    def has_index(self, name: str, filter: Mapping[str, Any], path: str) -> Steps[bool]:
        """Return whether a query with this filter finds single values of the path without reading the others."""

    def count(self, name: str) -> Steps[int]:
        """Return about how many documents a query for all of them reads."""

    def location_key(self, name: str) -> Steps[str]:
        """Return the field of the only index of locations. Raises DocumentError."""


class Context(NamedTuple):
    """One run of a pipeline. `disk` is None if stages may not spill. `shared`: see `Join.start`."""

    foreign: Collections
    variables: dict[str, Any]
    disk: Disk | None
    shared: dict[int, Any]


class Step:
    """One run of a stage. This one passes all documents on."""

    is_full = False  # whether further documents make no difference
    waits = False  # whether its results can have a Wait

    def feed(self, documents: Iterable[Document]) -> Iterable[Item]:
        """Take some documents. Return those that the stage gives for them already."""
        return documents

    def finish(self) -> Iterable[Item]:
        """Return the documents that the stage gives once it has all."""
        return ()


class Each(Step):
    """A step that changes or drops documents one by one."""

    def __init__(self, change: Callable[[Iterable[Document]], Iterable[Document]]) -> None:
        self._change = change

    def feed(self, documents: Iterable[Document]) -> Iterable[Document]:
        """Return the changed documents."""
        return self._change(documents)


def _passing() -> Callable[[Document], Document]:
    """Return the function for each document on its way into a step, which refers to it until the next one."""
    last: list[Hold | None] = [None]

    def passes(document: Document) -> Document:
        tick()
        last[0] = Hold(VALUE_BYTES * len(document)) if len(document) > _FEW_FIELDS else None
        return document

    return passes


class Chain(Step):
    """Steps one after the other. The caller must go through what `feed` and `finish` return."""

    def __init__(self, steps: list[Step]) -> None:
        self.waits = any(step.waits for step in steps)
        self._steps = steps

    @property
    def is_full(self) -> bool:  # type: ignore[override]  # computed here
        """Return whether a step needs no more documents."""
        return self._is_full(0)

    def feed(self, documents: Iterable[Document]) -> Iterable[Item]:
        """Pass the documents through all steps."""
        return self._feed(documents, 0)

    def finish(self) -> Iterator[Item]:
        """Finish all steps in order."""
        for place, step in enumerate(each(self._steps), 1):
            if step.waits:
                yield from self._feed_between_waits(step.finish(), place)
            elif results := step.finish():
                yield from self._feed(cast(Iterable[Document], results), place)

    def run(self, items: Iterable[Item]) -> Iterator[Item]:
        """Return the results for these documents alone. It takes no more of them than it needs."""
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


class Stages(NamedTuple):
    """A compiled pipeline, with one entry for each stage."""

    parsed: ParsedStages
    stages: Sequence[Stage]

    def __call__(self, context: Context) -> Chain:
        """Begin a run."""
        return Chain([stage(context) for stage in each(self.stages)])

    def after(self, count: int) -> "Stages":
        """Return the pipeline without its first stages."""
        return Stages(self.parsed[count:], self.stages[count:])


class Scope(NamedTuple):
    """The place of a stage: the variables that its expressions may use, and how pipelines inside it are compiled."""

    names: frozenset[str]
    compile_stages: Callable[[Any, Any], Stages]  # (stages, Scope)
    foreign: dict[str, int]  # counts the stages that read another collection, by its name
    within: str = ""  # the stage around this one, such as $facet
    collection: str | None = None  # the one of which that stage reads all documents
    following: tuple[str, Any] = ("", None)  # the next stage, which is not checked yet

    def compile(self, spec: Any) -> Evaluate:
        """Return the compiled expression."""
        return compile_expression(spec, self.names)

    def compile_pipeline(
        self, stages: Any, within: str, names: Iterable[str] = (), collection: str | None = None
    ) -> Stages:
        """Return a pipeline inside the stage `within`. It may use the variables `names`, too."""
        return self.compile_stages(
            stages, self._replace(names=self.names.union(names), within=within, collection=collection)
        )


class Memory:
    """What one stage keeps. It counts for the process, and `add` fails above the limit of a stage."""

    __slots__ = ("_message", "encoded", "held")

    def __init__(self, message: str) -> None:
        self.encoded = 0
        self.held = Hold()
        self._message = message

    def add(self, value: Any, beside: int = 0) -> int:
        """Count a value that the stage keeps. `beside`: bytes of memory that it needs for this. Returns its BSON."""
        size = size_of(value, most=limits.STAGE_BYTES_MAX)
        self.encoded += size.encoded + _FIELD_BYTES
        if self.encoded > limits.STAGE_BYTES_MAX:
            raise DocumentError(self._message, Code.QueryExceededMemoryLimitNoDiskUseAllowed)
        self.held.add(size.in_memory + beside)
        return size.encoded + _FIELD_BYTES

    def keep(self, value: Any, *, is_spare: bool = False) -> "Kept | None":
        """Count a value while the result exists. `is_spare`: only its memory, not for the limit of a stage."""
        if type(value) in _SMALL_TYPES:
            return None
        before = self.held.size
        if is_spare:
            size = size_of(value, most_in_memory=WORK_BYTES_MAX).in_memory
            self.held.add(size)
            return Kept(self, 0, size)
        return Kept(self, self.add(value), self.held.size - before)


class Kept:
    """See `Memory.keep`."""

    __slots__ = ("_encoded", "_in_memory", "_memory")

    def __init__(self, memory: Memory, encoded: int, in_memory: int) -> None:
        self._memory = memory
        self._encoded = encoded
        self._in_memory = in_memory

    def __del__(self) -> None:
        self._memory.encoded -= self._encoded
        self._memory.held.add(-self._in_memory)


class Batch(list[Document]):
    """Some documents of an iterator, which count for the process: as many as one result can be large."""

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
    """Return the name and the specification of a stage."""
    if not isinstance(stage, Mapping):
        raise DocumentError("Each element of the 'pipeline' array must be an object", Code.TypeMismatch)
    if len(stage) != 1:
        raise DocumentError("A pipeline stage specification object must contain exactly one field.", 40323)
    ((name, spec),) = stage.items()
    if name not in STAGE_NAMES:
        raise DocumentError(f"Unrecognized pipeline stage name: '{name}'", 40324)
    return name, spec
