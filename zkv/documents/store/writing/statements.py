"""Parses and runs the statements of the commands `update`, `delete` and `findAndModify`."""

from collections.abc import Callable, Mapping, Sequence
from functools import cache, partial
from typing import Any, Final, NamedTuple

from zkv.documents.collation import given_collation
from zkv.documents.collation.scopes import for_each_collation
from zkv.documents.errors import FAILURES, Code, DocumentError, after_writes
from zkv.documents.expressions import Variables
from zkv.documents.meter import tick
from zkv.documents.query.variables import NO_VARIABLES
from zkv.documents.store.catalogue.forms import Form
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.catalogue.view import IsView
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.exact_bson import Inexact, decode_exactly, without_bytes
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retryable_writes import Answer, OutdatedNumber, RetryableWrite, RetryId
from zkv.documents.store.reading.plan_choice import PlanChoice
from zkv.documents.store.reading.query_execution import Query
from zkv.documents.store.writing.pending_writes import PendingWrite
from zkv.documents.store.writing.query_shapes import Shape
from zkv.documents.store.writing.retries_after_drop import require_first_attempt
from zkv.documents.store.writing.update_and_upsert_effects import (
    ComparingUpdate,
    Effect,
    InexactUpdate,
    Modification,
    Updating,
)
from zkv.documents.store.writing.update_delete_many import modify_all
from zkv.documents.store.writing.update_delete_one import direct_id, modify
from zkv.documents.store.writing.write_queues import WriteBatch
from zkv.documents.text.search import with_search
from zkv.documents.updates import compile_update

Errors = dict[int, DocumentError]

_MISSING_FIELD: Final = 40414
_COMPARING_UPDATES: Final = frozenset(("$pull", "$pullAll", "$addToSet", "$min", "$max", "$push"))


class Statement(NamedTuple):
    """A parsed statement of `update` or `delete`. If `is_multi`, it applies to all documents that match."""

    modification: Modification
    is_multi: bool


Parse = Callable[[Mapping[str, Any]], Statement]


def run_statements(
    state: StoreState,
    namespace: Namespace,
    parse: Parse,
    statements: Sequence[Mapping[str, Any]],
    retry_id: RetryId | None,
    *,
    ordered: bool,
) -> Steps[tuple[list[tuple[int, Answer]], Errors]]:
    """Run the statements of a command, up to the first error if they are ordered.

    Returns the pairs (position, answer) of the successful statements, and the errors by position. Consecutive
    statements on single documents share a commit, if that is possible.
    """
    retry = RetryableWrite(state.client.sessions, retry_id) if retry_id is not None else None
    answers: list[tuple[int, Answer]] = []
    errors: Errors = {}
    batch: WriteBatch | None = None
    for place, given in enumerate(statements):
        try:
            if batch is None or not batch.left:
                writes = _writes_of(state, parse, statements, place, retry) if place < len(statements) - 1 else []
                batch = WriteBatch(state, namespace, writes, ordered=ordered) if len(writes) > 1 else None
            if batch is not None and state.reads is not None and batch.left[0].shape is None:
                state.reads.add_id(namespace)
            answer = (yield from batch.next_answer()) if batch is not None else None
            if answer is None:
                modification, is_multi = parse(given)
                modification = _in_form(state.form, modification, given, "u") if state.form else modification
                answer = yield from (_modify_many if is_multi else modify)(state, namespace, modification, retry, place)
            answers.append((place, answer))
        except FAILURES as error:
            if not isinstance(error, DocumentError) or isinstance(error, OutdatedNumber):  # it ends the command
                after_writes(error, bool(answers) or any(one.effect != "none" for one in errors.values()))
                raise
            errors[place] = error.with_traceback(None)  # its frames can have large values
            if ordered:
                break
    if errors and any(isinstance(error, IsView) for error in errors.values()):
        yield from require_first_attempt(namespace, retry)
    return answers, errors


def parse_update(
    statement: Mapping[str, Any], variables: Variables = NO_VARIABLES, *, fills_timestamps: bool = True
) -> Statement:
    """Compile a statement of `update`: `q`, `u`, `upsert`, `multi`, `arrayFilters`, `c`, `sort`, `hint`."""
    query = _query(_filter(statement), statement, variables)
    if "u" not in statement:
        raise DocumentError("BSON field 'update.updates.u' is missing but a required field", _MISSING_FIELD)
    update = _update_of(statement, "q", "u", variables, fills_timestamps=fills_timestamps)
    is_multi = bool(statement.get("multi"))
    if is_multi and update.is_replacement:
        raise DocumentError("multi update is not supported for replacement-style update", Code.FailedToParse)
    modification = Modification(query, update, _update_answer, bool(statement.get("upsert")))
    return Statement(modification, is_multi)


def parse_delete(statement: Mapping[str, Any], variables: Variables = NO_VARIABLES) -> Statement:
    """Compile a statement of `delete`. Its `limit` is 1 to delete one match, or 0 for all. Raises DocumentError."""
    limit = statement.get("limit", 0)
    if limit not in (0, 1):
        what = f"The limit field in delete objects must be 0 or 1. Got {limit}"
        raise DocumentError(what, Code.FailedToParse)
    query = _query(_filter(statement), statement, variables)
    return Statement(Modification(query, None, _delete_answer), not limit)


def _update_of(
    statement: Mapping[str, Any], filter_name: str, name: str, variables: Variables, *, fills_timestamps: bool
) -> Updating:
    """Compile the update in the field `name` of a statement or command."""
    array_filters, constants = statement.get("arrayFilters"), statement.get("c")
    update = _compile_update(statement[name], array_filters, variables, constants, fills_timestamps)
    if type(statement) is not Inexact:
        return update

    @cache
    def exact() -> tuple[Updating, Document]:
        sent = decode_exactly(statement.content)
        change = sent[name]
        if isinstance(change, dict) and "$pull" in change:  # it has filters, and stores nothing
            change["$pull"] = without_bytes(change["$pull"])
        return _compile_update(change, array_filters, variables, constants, fills_timestamps), sent.get(
            filter_name
        ) or {}

    return InexactUpdate(update, exact)


def _compile_update(
    update: Any, array_filters: Any, variables: Variables, constants: Any, fills_timestamps: bool
) -> Updating:
    """Compile an update. A pipeline can use the variables of the command and `constants`."""
    if constants is not None and not isinstance(constants, Mapping):
        raise DocumentError("the field 'c' of the statement must be a document", Code.TypeMismatch)
    if type(update) is dict and not array_filters and _COMPARING_UPDATES.isdisjoint(update):
        return compile_update(update, constants=constants, fills_timestamps=fills_timestamps)
    if isinstance(update, list):
        constants = {**variables, **(constants or {})}
    compile = partial(
        compile_update, update, array_filters or (), constants=constants, fills_timestamps=fills_timestamps
    )
    return ComparingUpdate(for_each_collation(compile))


def _filter(statement: Mapping[str, Any]) -> Mapping[str, Any]:
    found = statement.get("q")
    if type(found) is not dict and not isinstance(found, Mapping):
        raise DocumentError("the field 'q' of the statement must be a document", _MISSING_FIELD)
    return found


def _modify_many(
    state: StoreState, namespace: Namespace, modification: Modification, retry: RetryableWrite | None, place: int
) -> Steps[Answer]:
    if retry is not None:
        option = "limit=0" if modification.update is None else "multi=true"
        raise DocumentError(f"Cannot use (or request) retryable writes with {option}", Code.InvalidOptions)
    matched, changed = yield from modify_all(state, namespace, modification.query, modification.update)
    if modification.update is None:
        return {"n": changed}
    if matched or not modification.is_upsert:
        return {"n": matched, "nModified": changed}
    return (yield from modify(state, namespace, modification, None, place))


def _writes_of(
    state: StoreState, parse: Parse, statements: Sequence[Mapping[str, Any]], start: int, retry: RetryableWrite | None
) -> list[PendingWrite]:
    """Make writes of up to BATCHED_STATEMENTS statements from `start` on.

    The list ends before the first statement that is invalid or applies to all matches.
    """
    writes: list[PendingWrite] = []
    for place in range(start, min(len(statements), start + limits.BATCHED_STATEMENTS)):
        tick()
        try:
            modification, is_multi = parse(statements[place])
        except DocumentError:
            break
        if is_multi:
            break
        if state.form is not None:
            modification = _in_form(state.form, modification, statements[place], "u")
        encoded = direct_id(modification.query)
        shape = Shape() if encoded is None else None
        writes.append(PendingWrite(encoded or b"", modification, retry, place, state=state, shape=shape))
    return writes


def find_and_modify(
    state: StoreState,
    namespace: Namespace,
    command: Mapping[str, Any],
    variables: Variables,
    retry_id: RetryId | None,
) -> Steps[Answer]:
    """Run `findAndModify`. Returns `value` and `lastErrorObject`."""
    query = _query(command.get("query") or {}, command, variables)
    is_removal = bool(command.get("remove"))
    if is_removal == ("update" in command):
        raise DocumentError("Either an update or remove=true must be specified", Code.FailedToParse)
    if is_removal and (command.get("new") or command.get("upsert")):
        raise DocumentError("Cannot specify both new=true or upsert=true and remove=true", Code.FailedToParse)
    changed = None
    if not is_removal:
        changed = _update_of(command, "query", "update", variables, fills_timestamps=state.fills_timestamps)
    fields = command.get("fields") or {}
    project = PlanChoice(state, namespace, query).compile_projection(fields) if fields else None
    answer = partial(_found_answer, project, is_new=bool(command.get("new")))
    modification = Modification(query, changed, answer, bool(command.get("upsert")))
    if state.form is not None:
        modification = _in_form(state.form, modification, command, "update")
    retry = RetryableWrite(state.client.sessions, retry_id) if retry_id is not None else None
    try:
        return (yield from modify(state, namespace, modification, retry))
    except IsView:
        yield from require_first_attempt(namespace, retry)
        raise


def _in_form(form: Form, modification: Modification, statement: Mapping[str, Any], name: str) -> Modification:
    """Let a modification see documents in the caller's form. Its update is the field `name` of the statement."""
    query, update, answer, is_upsert = modification
    if update is not None:
        update = form.update(update, statement[name], statement.get("arrayFilters"))
    return Modification(query._replace(form=form), update, answer, is_upsert)


def _update_answer(effect: Effect) -> Answer:
    if effect.before is None and effect.after is not None:
        return {"n": 1, "nModified": 0, "upserted": effect.after.exact["_id"]}
    return {"n": int(effect.before is not None), "nModified": int(effect.is_changed)}


def _delete_answer(effect: Effect) -> Answer:
    return {"n": int(effect.is_changed)}


def _found_answer(project: Callable[[Document], Document] | None, effect: Effect, *, is_new: bool) -> Answer:
    before, after = effect.before, effect.after
    found = after.exact if is_new and after is not None else before.exact if before is not None else None
    result: Document = {"n": int(before is not None or after is not None)}
    if not (before is not None and after is None):
        result["updatedExisting"] = before is not None
    if before is None and after is not None:
        result["upserted"] = after.exact["_id"]
    return {"lastErrorObject": result, "value": project(found) if project and found is not None else found}


def _query(filter: Mapping[str, Any], statement: Mapping[str, Any], variables: Variables) -> Query:
    """Build the `Query` with this filter and the statement's sort, hint and collation. Raises DocumentError."""
    collation = given_collation(statement["collation"]) if "collation" in statement else None
    sort, hint = statement.get("sort") or {}, statement.get("hint")
    return Query(with_search(filter), sort, hint=hint, variables=variables, collation=collation)
