"""Commits that need only one request, which a shortcut can send: an atomic batch, or the read of a validation.

That step has the token that `Commits` would have given it. So the router can continue the commit from there.
"""

from typing import Any

from zkv.core.client.request import CommitRequest, KeyRequest
from zkv.core.client.transactions import append_keys
from zkv.core.client.transactions.commits import batch_of
from zkv.core.client.transactions.part_plan import needs_parts
from zkv.core.client.transactions.parts import Commit, Part
from zkv.core.client.transactions.validation import Validation, VersionRead, can_validate
from zkv.ids import TableId


def only_step(request: CommitRequest[Any], table: TableId, now_ms: int) -> KeyRequest[Any] | None:
    """Return the step of a commit whose keys are all in one shard of `table`, or None if it needs several."""
    if needs_parts(request):
        return None
    if can_validate(request.items):
        reads = [*Validation(request).reads(now_ms)]
        return reads[0] if len(reads) == 1 else None
    names, operations = zip(*request.items, strict=True)
    commit = Commit(request)
    commit.begin([Part(commit, names[0], table, range(len(operations)), operations)])
    return batch_of(commit.parts[0], request.size, now_ms)


def needs_further_steps(step: KeyRequest[Any], result: Any) -> bool:
    """Whether this result of its step does not end the commit, because the leader has declined a unique append."""
    part = step.token
    return isinstance(part, Part) and part.commit.lacks_keys and append_keys.was_declined(part.commit, result[0])


def end_commit(step: KeyRequest[Any], result: Any) -> object:
    """Return the commit's result or ZkvError for the result of its step."""
    token = step.token
    if isinstance(token, VersionRead):
        token.validation.add(token, result)
        return token.validation.result()
    assert isinstance(token, Part)
    commit, (results, reply) = token.commit, result
    commit.answered(reply)
    commit.parts = ()  # breaks a cycle of references
    return commit.request.convert(results, reply)
