"""The output of the shard scenarios for one turn: messages, log records, replies, deletions and events."""

from collections.abc import Iterator

import msgspec

from zkv.core.message import Message
from zkv.core.multiraft.multiraft import Effects
from zkv.core.node.turn_contract import Turn
from zkv.core.protocol import messages as m
from zkv.core.protocol.frames import Forward, ForwardReply, ReplyFrame
from zkv.core.protocol.transaction_status import TransactionStatus
from zkv.core.raft.membership import decode_membership
from zkv.core.raft.messages import Entry, EntryKind, LogItem, Membership
from zkv.core.shard.blocks import check_block
from zkv.core.shard.commands import (
    EFFECT_DONE,
    EFFECT_NONE,
    Deleted,
    Evict,
    Failed,
    Incremented,
    Page,
    Rejected,
    Result,
    Values,
)
from zkv.core.shard.expiry.records import (
    CLOCK_RECORD,
    HIGHEST_RECORD,
    Expire,
    decode_advance,
    decode_expire,
    decode_ms,
    partition_key_of,
)
from zkv.core.shard.key_layout import unpack_row, unpack_row_with_ttl
from zkv.core.shard.merge.entries import (
    BeginMerge,
    MergeChunk,
    PrepareMerge,
    decode_copy_entry,
    decode_finish_merge,
    decode_source_entry,
)
from zkv.core.shard.merge.messages import (
    FetchMergeChunk,
    MergeChunkReply,
    MergeOutcome,
    MergeOutcomeRequest,
    MergeRejected,
)
from zkv.core.shard.metadata import is_metadata
from zkv.core.shard.records import decode_batch, expire_of
from zkv.core.shard.request_groups import GroupReply
from zkv.core.shard.split import decode_split
from zkv.core.shard.transactions.records import (
    Participant,
    ResolveTransactions,
    TransactionId,
    decode_resolve,
    transaction_of,
)
from zkv.core.snapshot.messages import (
    MergeSnapshotOffer,
    ResumeCredit,
    SnapshotBlock,
    SnapshotChunk,
    SnapshotCredit,
    SnapshotDigest,
    SnapshotInstalled,
    SnapshotOffer,
)

_EFFECTS = {EFFECT_NONE: "none", EFFECT_DONE: "done"}


def describe(turn: Turn) -> Iterator[str]:
    """The effects of a turn, one on each line."""
    yield from _messages(turn.effects)
    if turn.effects.log is not None:
        for item in turn.effects.log.items:
            yield f"logs {_item(item)}"
    for _, reply in turn.answers:
        if isinstance(reply, ReplyFrame):
            yield from (f"replies {show(one)}" for one in reply.replies)
    for key in turn.effects.changes:
        if key[:1] == b"t":
            yield f"writes the tombstone of replica {int.from_bytes(key[9:], 'big')}"
    for start, _ in (*turn.effects.delete_now, *turn.effects.delete_later):
        if kind := {b"r": "rows", b"s": "sessions", b"p": "changes"}.get(start[:1]):  # not the derived data
            yield f"deletes the {kind} of space {int.from_bytes(start[1:9], 'big')}"
    if turn.effects.flush_engine:
        yield "flushes its rows"
    for message in turn.coordinator:
        if isinstance(message, m.ReplicaDeleted):
            yield f"reports to the coordinator: replica {message.replica} deleted"
    yield from (f"event: {event}" for event in turn.events if not event.startswith("leader of "))


def _messages(effects: Effects) -> Iterator[str]:
    for sends in (effects.messages, effects.bulk):
        for (target, _), messages in sends.items():
            for message in messages:
                text = _message(message)
                if text:
                    yield f"-> {target} {text}"


def _message(message: Message) -> str:
    match message:
        case Forward():
            return f"forwards {', '.join(f'#{group.id}' for group in message.groups)}"
        case ForwardReply():
            return f"forwards back {', '.join(map(show, message.replies))}"
        case MergeSnapshotOffer():
            merged = ",".join(map(str, message.merge_state.merged))
            frozen = f" frozen for {message.merge_state.frozen.number}" if message.merge_state.frozen else ""
            return f"{_message(message.offer)}, merged {merged or 'none'}{frozen}"
        case FetchMergeChunk():
            return f"asks shard {message.merge.source} for merge {message.merge.number} after {message.after[1][-4:]!r}"
        case MergeChunkReply():
            rows = " ".join(_row(*row) for row in message.rows)
            return f"sends for merge {message.number}: {rows or 'no rows'}{' (all)' if message.last else ''}"
        case MergeRejected():
            return f"rejects merge {message.number}: {message.reason}"
        case MergeOutcomeRequest():
            return f"asks for the outcome of merge {message.number}"
        case MergeOutcome():
            return f"merge {message.number} is {'committed' if message.committed else 'aborted'}"
        case TransactionStatus():
            return _status(message)
        case SnapshotOffer():
            return f"snapshot as of {message.index}@{message.index_term} counter {message.counter} to {message.target}"
        case SnapshotChunk():
            kinds = " ".join(_row(*row) for row in message.rows)
            return f"chunk {message.number}{' (last)' if message.last else ''}: {kinds or 'no rows'}"
        case SnapshotBlock():
            pairs = zip(*check_block(message.block, b"", b""), strict=True)
            return f"chunk {message.number}: " + " ".join(_row(b"r", *pair) for pair in pairs)
        case SnapshotDigest():
            return f"digest {message.number} from {_key(message.start)} to {_keys(message)}"
        case ResumeCredit():
            wanted = f", wants {_places(message.requested)} of digest {message.number}" if message.requested else ""
            more = f"{message.next} chunks, takes up to {message.limit}"
            return f"has {more}, and a partial snapshot up to {_key(message.partial_end)}{wanted}"
        case SnapshotCredit():
            return f"has {message.next} chunks, takes up to {message.limit}"
        case SnapshotInstalled():
            return f"snapshot {message.index} {'installed' if message.installed else 'not wanted'}"
        case _:
            return ""


def _key(key: bytes) -> str:
    """The key of a row, or of the first row that can follow it."""
    return f"after {key[:-1].decode()}" if key.endswith(b"\0") else key.decode() or "the start"


def _keys(digest: SnapshotDigest) -> str:
    return ", ".join(f"{end.decode()} ({size} bytes)" for end, size, _ in digest.digests)


def _places(pieces: tuple[int, ...]) -> str:
    return f"piece{'s' if len(pieces) > 1 else ''} {', '.join(map(str, pieces))}"


def _row(kind: bytes, key: bytes, value: bytes) -> str:
    if kind == b"s" and key == CLOCK_RECORD:
        return f"clock {decode_ms(value)}"
    if kind == b"s" and key == HIGHEST_RECORD:
        return f"highest expiry {decode_ms(value)}"
    if kind == b"s" and (row_key := partition_key_of(key)) is not None:
        return f"expiry of {row_key.decode()} {decode_ms(value)}"
    if kind == b"s":
        return f"transaction {_name(transaction_of(key))}" if is_metadata(key) else f"session {key[-1:].decode()}"
    row, expiry_ms = unpack_row_with_ttl(value)
    return f"{key.decode()}={row.value.decode()}@{row.version}" + ("" if expiry_ms is None else f" expiry {expiry_ms}")


def _item(item: LogItem) -> str:
    parts = [f"replica {item.replica}:"]
    if item.deleted:
        parts.append("deleted")
    if item.start is not None:
        parts.append(f"starts after {item.start[0]}@{item.start[1]}")
    if item.hard_state is not None:
        parts.append(f"term {item.hard_state.term} vote {item.hard_state.vote}")
    parts += [_entry(entry) for entry in item.entries]
    if len(parts) == 1:
        parts.append(f"committed up to {item.commit}")
    return " ".join(parts)


def _expire(expire: Expire) -> str:
    return " ".join([f"clock {expire.clock_ms}", *(f"expire {key.decode()}" for key in expire.keys)])


def _entry(entry: Entry) -> str:
    match entry.kind:
        case EntryKind.BATCH:
            groups = decode_batch(entry.payload)
            text = ", ".join(f"{chr(group.client[-1])}{group.first}" for group in groups)
            text = text if (clock := expire_of(entry)) is None else f"{_expire(clock)}; {text}"
        case EntryKind.MEMBERSHIP:
            text = f"members {members(decode_membership(entry.payload))}"
        case EntryKind.EVICT:
            evict = msgspec.msgpack.decode(entry.payload, type=Evict)
            text = f"evict {', '.join(chr(client[-1]) for client in evict.clients)}"
        case EntryKind.FREEZE:
            step = decode_source_entry(entry.payload)
            if isinstance(step, PrepareMerge):
                text = f"prepare merge {step.merge.number}"
            else:
                text = f"roll back merge {step.number}"
        case EntryKind.ABSORB:
            text = _copy_entry(decode_copy_entry(entry.payload))
        case EntryKind.MERGE:
            outcome = decode_finish_merge(entry.payload)
            text = f"merge {outcome.number} {'committed' if outcome.committed else 'aborted'}"
        case EntryKind.ADVANCE_CLOCK:
            text = f"clock {decode_advance(entry.payload).clock_ms}"
        case EntryKind.EXPIRE:
            text = _expire(decode_expire(entry.payload))
        case EntryKind.RESOLVE:
            text = f"resolve {_resolve(decode_resolve(entry.payload))}"
        case EntryKind.SPLIT:
            split = decode_split(entry.payload)
            text = f"split at {split.at.decode()} into {split.shard}: {members(split.members)}"
        case _:
            text = "-"
    return f"[{entry.index}@{entry.term} {text}]"


def _resolve(entry: ResolveTransactions) -> str:
    parts = [f"{_name(one)} {'committed' if is_committed else 'aborted'}" for one, is_committed in entry.outcomes]
    parts += [f"{_name(one)} aborted if undecided" for one in entry.aborted]
    parts += [f"{_name(one)} released {_participant(where)}" for one, where in entry.released]
    return ", ".join(parts)


def _status(message: TransactionStatus) -> str:
    parts = [f"asks about {_name(one.transaction)}{' (final)' if one.is_final else ''}" for one in message.questions]
    parts += [f"{_name(one.transaction)} is {one.outcome.name.lower()}" for one in message.replies]
    parts += [f"{_name(one.transaction)} is committed for {_participant(one.participant)}" for one in message.commits]
    parts += [f"{_name(one.transaction)} released {_participant(one.participant)}" for one in message.releases]
    return ", ".join(parts)


def _name(transaction: TransactionId) -> str:
    return f"{chr(transaction.client[-1])}{transaction.sequence}"


def _participant(where: Participant) -> str:
    return f"{where.start.decode()} to {where.end.decode() or 'the end'}"


def _copy_entry(copy: BeginMerge | MergeChunk) -> str:
    if isinstance(copy, BeginMerge):
        return f"begin merge {copy.merge.number}: shard {copy.merge.source} from {copy.merge.at.decode()}"
    rows = " ".join(_row(*row) for row in copy.rows)
    return f"merge {copy.number} after {copy.after[1][-4:]!r}: {rows or 'no rows'}{' (all)' if copy.last else ''}"


def members(membership: Membership) -> str:
    voters = ",".join(str(one.replica) for one in membership.voters)
    learners = "".join(f"+{one.replica}" for one in membership.learners)
    return f"{voters}{learners} v{membership.version}"


def show(reply: GroupReply) -> str:
    """One reply on one line."""
    match reply:
        case Rejected():
            effect = _EFFECTS.get(reply.effect, "unknown")
            text = f"{reply.reason.name}, effect {effect}: {reply.detail}"
            if reply.descriptor is not None:
                shard = reply.descriptor
                text += f" (leader {shard.leader} term {shard.term}, range {shard.range_version})"
            return f"#{reply.id} {text}"
        case Values():
            rows = [_row_text(row) if row else "no row" for row in reply.rows]
            stale = f", stale {reply.stale_ms} ms" if reply.stale_ms >= 0 else ""
            return f"#{reply.id} reads {' '.join(rows)}{stale}"
        case Page():
            return f"#{reply.id} page of {len(reply.rows)}"
        case _:
            text = " ".join(map(_result, reply.results))
            holders = ",".join(map(str, reply.holders))
            return f"#{reply.id} wrote {text}{'' if reply.committed else ', not committed,'} held by {holders}"


def _result(result: Result) -> str:
    match result:
        case Deleted():
            return f"deleted@{result.version}" if result.existed else f"none@{result.version}"
        case Incremented():
            return f"{result.value}@{result.version}"
        case Failed():
            return f"failed({result.reason.name} {result.version})"
        case _:
            return f"@{result}"


def _row_text(stored: bytes) -> str:
    row = unpack_row(stored)
    return f"{row.value.decode()}@{row.version}"
