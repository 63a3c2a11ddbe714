"""Finds the outcome of a retryable write whose collection was dropped or renamed between two attempts.

The outcome can be in a collection that had the name before, because the rows of sessions outlast a drop. It can also be
under the name itself, if the name had no collection at that time.

A commit requires that its collection still has the name. So while the present collection has the name, no attempt can
store an outcome in a former one, and one read for each session is enough.
"""

from collections.abc import Mapping, Sequence

from zkv.core.formats import tenants
from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion, ExtendTtl, PutWithTtl
from zkv.core.shard.key_layout import Row
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.catalogue import read_rows
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Collection, Namespace, former_prefixes
from zkv.documents.store.layout.keys import former_key, name_key, sessions_of_name
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retention_times import SESSION_TTL_MS
from zkv.documents.store.layout.retryable_writes import Answer, Outcome, RetryableWrite, SessionRow, session_row


def read_former(state: StoreState, collection: Collection, retry: RetryableWrite) -> Steps[None]:
    """Read the session's rows in the collections that had this name before, and pass them to `retry`."""
    namespace, key = collection.namespace, former_key(*collection.namespace)
    assert collection.former is not None
    rows = yield from _read_all([key, *_session_keys(namespace, collection.former, retry)])
    if rows.pop(key) is None:  # it has expired, after the rows of the sessions
        state.catalogue.forget(namespace)
    found, tenant_id = (yield from _session_rows(rows, retry)), tenants.id_in(collection.id)
    retry.learn_former(collection, list(found.values()))
    begun_in = {tenants.id_in(key) for key, row in found.items() if row.number == retry.id.number}
    retry.has_lost_tenant = bool(begun_in - {"", tenant_id})


def without_collection(
    state: StoreState, namespace: Namespace, retry: RetryableWrite, answers: Mapping[int, Answer]
) -> Steps[dict[int, Outcome] | None]:
    """Decide the outcomes of retryable statements whose collection does not exist.

    The outcome of an earlier attempt wins. Otherwise `answers` are stored under the name, so that no other attempt can
    take effect in a new collection. Returns None if something has changed and the caller must begin again.
    """
    key = former_key(*namespace)
    version, former = (yield from read_rows([key]))[key] or (0, b"")
    keys = _session_keys(namespace, former, retry)
    rows = yield from _session_rows((yield from _read_all(keys)), retry)
    own = keys[0]
    retry.learn_former(None, list(rows.values()))
    retry.learn(own, rows[own], 0)
    known = {statement: retry.outcome(own, statement) for statement in answers}
    new = {statement: answer for statement, answer in answers.items() if known[statement] is None}
    if new:
        row = retry.row_with(own, new)
        operations: list[AtomicOperation] = [
            CheckVersion(name_key(*namespace), 0),
            ExtendTtl(key, SESSION_TTL_MS, version) if version else PutWithTtl(key, b"", SESSION_TTL_MS, 0),
            row.put(own),
            *retry.new_parts(own, row),
        ]
        if not (yield from state.catalogue.write(operations)):
            return None
    return {statement: answers[statement] if found is None else found for statement, found in known.items()}


def require_first_attempt(namespace: Namespace, retry: RetryableWrite | None) -> Steps[None]:
    """Check a retryable write that has found a view under its name.

    Raises DocumentError with an unknown effect if an earlier attempt can have taken effect before the view got the
    name.
    """
    if retry is None:
        return
    key = former_key(*namespace)
    _, former = (yield from read_rows([key]))[key] or (0, b"")
    rows = yield from _session_rows((yield from _read_all(_session_keys(namespace, former, retry))), retry)
    if any(row.number >= retry.id.number for row in rows.values()):
        what = f"{namespace} has become a view since an earlier attempt of this write, which can have taken effect"
        raise DocumentError(what, Code.IncompleteTransactionHistory, effect="unknown")


def _session_keys(namespace: Namespace, former: bytes, retry: RetryableWrite) -> list[bytes]:
    """The keys of the session's rows: first the one under the name itself, then one in each former bucket."""
    return [retry.key(prefix) for prefix in (sessions_of_name(*namespace), *former_prefixes(former))]


def _read_all(keys: Sequence[bytes]) -> Steps[dict[bytes, Row | None]]:
    rows: dict[bytes, Row | None] = {}
    for start in range(0, len(keys), limits.READ_ROWS):
        rows |= yield from read_rows(keys[start : start + limits.READ_ROWS])
    return rows


def _session_rows(rows: Mapping[bytes, Row | None], retry: RetryableWrite) -> Steps[dict[bytes, SessionRow]]:
    found: dict[bytes, SessionRow] = {}
    for key, row in rows.items():
        found[key], _ = yield from session_row(key, row, retry)
    return found
