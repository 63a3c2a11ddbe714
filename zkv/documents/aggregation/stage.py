"""What a stage is, and what it may use beside the documents.

Documents come in parts, so that a pipeline over many of them needs memory only for what its stages keep.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import islice
from typing import Any, Final, NamedTuple

from zkv.documents import limits
from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions import Evaluate, compile_expression
from zkv.documents.meter import Hold, each, tick
from zkv.documents.scalars.sizes import (
    VALUE_BYTES,
    size_of,
)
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

_FEW_FIELDS: Final = 100  # a copy of a document with more counts for the process
_FIELD_BYTES: Final = 7  # of BSON, around a value

Document = dict[str, Any]


class Context(NamedTuple):
    """One run of a pipeline: the documents of other collections by name, and the variables."""

    foreign: Mapping[str, list[Document]]
    variables: dict[str, Any]


class Step:
    """One run of a stage. This one passes all documents on."""

    is_full = False  # whether further documents make no difference

    def feed(self, documents: Iterable[Document]) -> Iterable[Document]:
        """Take some documents. Return those that the stage gives for them already."""
        return documents

    def finish(self) -> Iterable[Document]:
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
        self._steps = steps

    @property
    def is_full(self) -> bool:  # type: ignore[override]  # computed here
        """Return whether a step needs no more documents."""
        return any(step.is_full for step in self._steps)

    def feed(self, documents: Iterable[Document]) -> Iterable[Document]:
        """Pass the documents through all steps."""
        return self._feed(documents, 0)

    def _feed(self, documents: Iterable[Document], first: int) -> Iterable[Document]:
        for step in self._steps[first:]:
            documents = step.feed(map(_passing(), documents))
        return documents

    def finish(self) -> Iterator[Document]:
        """Finish all steps in order."""
        for place, step in enumerate(each(self._steps), 1):
            yield from self._feed(step.finish(), place)

    def run(self, documents: Iterable[Document]) -> Iterator[Document]:
        """Return the results for these documents alone."""
        yield from self.feed(documents)
        yield from self.finish()


Stage = Callable[[Context], Step]
Stages = Callable[[Context], Chain]


class Scope(NamedTuple):
    """The place of a stage: the variables that its expressions may use, and how pipelines inside it are compiled."""

    names: frozenset[str]
    compile_stages: Callable[[Any, Any], Stages]  # (stages, Scope)
    foreign: dict[str, int]  # counts the stages that read another collection, by its name
    within: str = ""  # the stage around this one, such as $facet

    def compile(self, spec: Any) -> Evaluate:
        """Return the compiled expression."""
        return compile_expression(spec, self.names)

    def compile_pipeline(self, stages: Any, within: str, names: Iterable[str] = ()) -> Stages:
        """Return a pipeline inside the stage `within`. It may use the variables `names`, too."""
        return self.compile_stages(stages, self._replace(names=self.names.union(names), within=within))


class Memory:
    """What one stage keeps. It counts for the process, and `add` fails above the limit of a stage."""

    __slots__ = ("_bytes", "_hold", "_message")

    def __init__(self, message: str) -> None:
        self._bytes = 0
        self._hold = Hold()
        self._message = message

    def add(self, value: Any, beside: int = 0) -> None:
        """Count a value that the stage keeps. `beside`: bytes of memory that it needs for this."""
        size = size_of(value, most=limits.STAGE_BYTES_MAX)
        self._bytes += size.encoded + _FIELD_BYTES
        if self._bytes > limits.STAGE_BYTES_MAX:
            raise DocumentError(self._message, Code.QueryExceededMemoryLimitNoDiskUseAllowed)
        self._hold.add(size.in_memory + beside)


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
