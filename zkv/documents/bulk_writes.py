"""Does a driver's part of `bulk_write`: it reads pymongo's requests, divides them into commands, and adds up answers.

The store runs each command as it does for the MongoDB gateway, so its statements share their reads and commits.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import islice, takewhile
from typing import Any, Final, Literal, NamedTuple, Protocol

from zkv.documents.errors import FAILURES, Code, DocumentError, UnsupportedArgument, refusal_for
from zkv.documents.meter import each
from zkv.documents.store.layout.requests import Steps
from zkv.errors import ZkvError

Command = Literal["insert", "update", "delete"]
STATEMENTS_MAX: Final = 1_000  # in one command
_UNORDERED: Final = ("insert", "update", "delete")  # the order of the commands of an unordered bulk, as in pymongo
_OPTIONS: Final = frozenset(("array_filters", "collation", "hint", "sort"))


class BulkRequest(Protocol):
    """pymongo's `InsertOne`, `UpdateOne`, `UpdateMany`, `ReplaceOne`, `DeleteOne` or `DeleteMany`."""

    def _add_to_bulk(self, bulkobj: Any) -> None: ...


class BulkWriteResult(NamedTuple):
    """How many documents a bulk write has inserted, matched, changed, deleted and upserted.

    `inserted_ids` and `upserted_ids` have the `_id`s of the new documents, by the position of their request.
    """

    inserted_count: int
    matched_count: int
    modified_count: int
    deleted_count: int
    upserted_count: int
    inserted_ids: dict[int, Any]
    upserted_ids: dict[int, Any]


class BulkWriteError(DocumentError):
    """`bulk_write` has refused requests. `errors` has their errors by position, and `result` what the others have done.

    `code` and `details` are those of the first error. An ordered bulk write runs no request after that one.
    """

    advice = (
        "see its `errors` and `result`, and repeat only the requests that have not taken effect, "
        "or all of them if this error has ended a transaction"
    )
    errors: dict[int, DocumentError]
    result: BulkWriteResult


class Write(NamedTuple):
    """What a request asks for. `document` is the new document or the update. `options` has those that are set."""

    kind: Literal["insert", "update", "replace", "delete"]
    filter: Any
    document: Any
    options: dict[str, Any]
    multi: bool = False
    upsert: bool = False


class Statement(NamedTuple):
    """A request in the form that the store takes. `inserted_id` is the `_id` of an insert, as its caller sees it.

    A statement that `is_alone` gets a command of its own.
    """

    command: Command
    body: Any
    inserted_id: Any = None
    is_alone: bool = False
    place: int = 0


class Outcome(NamedTuple):
    """What one command has done. `left` has those of its statements that must still run.

    `documents` is the number of inserted, matched or deleted documents. The keys of the dicts are places.
    """

    documents: int = 0
    modified: int = 0
    inserted: Mapping[int, Any] = {}
    upserted: Mapping[int, Any] = {}
    errors: Mapping[int, DocumentError] = {}
    left: Sequence[Statement] = ()


Send = Callable[[Sequence[Statement]], Steps[Outcome]]


def run_bulk(
    requests: Iterable[BulkRequest], prepare: Callable[[Write], Statement], send: Send, *, ordered: bool
) -> Steps[BulkWriteResult]:
    """Prepare all requests, and then `send` them in commands. Raises BulkWriteError for those that are refused."""
    if not isinstance(requests, Iterable):
        raise DocumentError(f"the requests must be a list, not {type(requests).__name__}", Code.TypeMismatch)
    pending = [_prepared(place, request, prepare) for place, request in enumerate(each(list(requests)))]
    if not ordered:
        pending.sort(key=lambda one: _UNORDERED.index(one.command))
    total = _Total()
    while pending and not (ordered and total.errors):
        some = _next_command(pending)
        try:
            outcome = yield from send(some)
        except FAILURES as error:
            raise total.interrupted(error, some[0].place if ordered else 0) from error.__cause__
        total.add(some[0].command, outcome)
        pending[: len(some)] = outcome.left
    if total.errors:
        raise total.refusal(has_tried_all=not ordered)
    return total.result()


def _prepared(place: int, request: BulkRequest, prepare: Callable[[Write], Statement]) -> Statement:
    try:
        return Statement(*prepare(_Reader().read(request))[:-1], place)
    except ZkvError as error:
        raise _reworded(error, f"request {place}: {error.what}") from error.__cause__


def _reworded(error: ZkvError, what: str) -> ZkvError:
    """Return a copy, because other calls can have got the same error object."""
    copy = error.with_effect(error.effect).with_traceback(error.__traceback__)
    copy.what = what
    return copy


def _next_command(pending: list[Statement]) -> list[Statement]:
    first = pending[0]
    if first.is_alone:
        return [first]
    return list(
        takewhile(lambda one: one.command == first.command and not one.is_alone, islice(pending, STATEMENTS_MAX))
    )


class _Reader:
    """Takes the place of pymongo's own bulk, to which a request passes its contents. So a new option is noticed."""

    write: Write

    def read(self, request: BulkRequest) -> Write:
        if isinstance(request, type) or not hasattr(request, "_add_to_bulk"):
            what = "it must be pymongo's InsertOne, UpdateOne, UpdateMany, ReplaceOne, DeleteOne or DeleteMany"
            raise DocumentError(f"{what}, not {type(request).__name__}", Code.TypeMismatch)
        if getattr(request, "_namespace", None) is not None:
            raise UnsupportedArgument("bulk_write does not support a `namespace`, because it writes one collection")
        try:
            request._add_to_bulk(self)
        except TypeError as error:  # pymongo checks a collation only now
            raise DocumentError(str(error), Code.TypeMismatch) from None
        if unknown := self.write.options.keys() - _OPTIONS:
            raise UnsupportedArgument(f"bulk_write does not support the option `{min(unknown)}`")
        return self.write

    def add_insert(self, document: Any, **options: Any) -> None:
        self.write = Write("insert", None, document, _set(options))

    def add_update(self, filter: Any, update: Any, multi: bool, upsert: bool | None, **options: Any) -> None:
        self.write = Write("update", filter, update, _set(options), multi, bool(upsert))

    def add_replace(self, filter: Any, replacement: Any, upsert: bool | None, **options: Any) -> None:
        self.write = Write("replace", filter, replacement, _set(options), upsert=bool(upsert))

    def add_delete(self, filter: Any, limit: int, **options: Any) -> None:
        self.write = Write("delete", filter, None, _set(options), multi=not limit)


def _set(options: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in options.items() if value is not None}


class _Total:
    """The sum of the outcomes so far."""

    def __init__(self) -> None:
        self.errors: dict[int, DocumentError] = {}
        self._counts = dict.fromkeys(_UNORDERED, 0)
        self._modified = 0
        self._inserted: dict[int, Any] = {}
        self._upserted: dict[int, Any] = {}

    def add(self, command: Command, outcome: Outcome) -> None:
        self._counts[command] += outcome.documents
        self._modified += outcome.modified
        self._inserted.update(outcome.inserted)
        self._upserted.update(outcome.upserted)
        self.errors.update(outcome.errors)

    def result(self) -> BulkWriteResult:
        inserted, matched, deleted = self._counts.values()
        upserted = self._upserted
        return BulkWriteResult(inserted, matched, self._modified, deleted, len(upserted), self._inserted, upserted)

    def refusal(self, *, has_tried_all: bool) -> BulkWriteError:
        errors = dict(sorted(self.errors.items()))
        place, first = next(iter(errors.items()))
        what = f"request {place} and {len(errors) - 1} more" if len(errors) > 1 else f"request {place}"
        refusal = BulkWriteError(f"{what}: {first.what}", first.code, details=first.details)
        refusal.effect = "unknown" if self._has_written else "none"
        refusal.errors, refusal.result = errors, self.result()
        refusal._skips_only_refused = has_tried_all and not self._has_partial_write
        return refusal

    def interrupted(self, error: Exception, finished: int) -> ZkvError:
        """Return the error that has ended a command, for the whole bulk. Its first `finished` requests have run."""
        cause = error if isinstance(error, ZkvError) else refusal_for(error)
        if not self._has_written:
            return cause
        what = f"{cause.what}, after the requests before position {finished} had run" if finished else cause.what
        reported = _reworded(cause, what)
        reported.effect = "unknown"
        return reported

    @property
    def _has_written(self) -> bool:
        return bool(
            self._inserted or self._upserted or self._modified or self._counts["delete"] or self._has_partial_write
        )

    @property
    def _has_partial_write(self) -> bool:
        return any(one.effect != "none" for one in self.errors.values())
