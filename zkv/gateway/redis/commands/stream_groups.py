"""Consumer groups of streams."""

from collections.abc import Sequence
from itertools import islice, takewhile
from typing import NamedTuple

from zkv.documents.meter import each, ordered
from zkv.gateway.redis.commands.flags import BLOCKS
from zkv.gateway.redis.commands.lists import has_waited, wait
from zkv.gateway.redis.commands.options import Options
from zkv.gateway.redis.commands.registry import Blocked, Context, command, first_key
from zkv.gateway.redis.commands.required_rights import READ, WRITE
from zkv.gateway.redis.commands.streams import (
    FIRST_ID,
    LAST_ID,
    EntryId,
    ReadOptions,
    deleted_id,
    entries,
    first_id,
    last_id,
    parse_id,
    parse_read,
    range_ids,
    shown,
    state_of,
    stream_keys,
    streams_reply,
)
from zkv.gateway.redis.model.collections import StreamValue
from zkv.gateway.redis.model.missing_rows import together
from zkv.gateway.redis.model.pending_entries import Pending, PendingEntries
from zkv.gateway.redis.model.stream_consumers import Consumers, Group, consumer_count, groups_of
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol import numbers as n
from zkv.gateway.redis.protocol.replies import NULL_ARRAY, OK, SYNTAX_ERROR, RedisError, Reply, above_limit

_UNKNOWN = -1  # as the number of entries that a group has read
_SEEN_MS = 5_000  # requests that deliver nothing are noted this rarely, because each note is a write
_EXAMINED = 10  # pending entries that XAUTOCLAIM looks at, for each one that it may claim
_ID_BYTES = 16  # Redis refuses a COUNT of XAUTOCLAIM whose ids would overflow an allocation
_SHOWN = 10  # entries in the reply of XINFO STREAM FULL
_NO_KEY = (
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option "
    "to create an empty stream automatically."
)


def _group(c: Context, key: bytes, name: bytes, where: str = "") -> tuple[StreamValue, Group]:
    stream = c.read(key, StreamValue)
    group = state_of(stream)["groups"].get(name) if stream is not None else None
    if stream is None or group is None:
        shown_key, shown_name = key.decode(errors="replace"), name.decode(errors="replace")
        raise RedisError(f"NOGROUP No such key '{shown_key}' or consumer group '{shown_name}'{where}")
    return stream, group


def _managed_group(c: Context, key: bytes, name: bytes, no_key: str = _NO_KEY) -> tuple[StreamValue, Group]:
    """Return a stream and its consumer group, or raise the errors that XGROUP and XINFO have for a missing one."""
    stream = c.read(key, StreamValue)
    if stream is None:
        raise RedisError(no_key)
    if name not in state_of(stream)["groups"]:
        shown_key, shown_name = key.decode(errors="replace"), name.decode(errors="replace")
        raise RedisError(f"NOGROUP No such consumer group '{shown_name}' for key name '{shown_key}'")
    return _group(c, key, name)


def _bad_syntax(name: str, subcommand: str) -> RedisError:
    return RedisError(f"ERR unknown subcommand or wrong number of arguments for '{subcommand}'. Try {name} HELP.")


def _group_options(subcommand: str, words: Sequence[bytes]) -> tuple[bool, int]:
    """Parse the options of XGROUP CREATE and SETID. Returns whether MKSTREAM is set, and ENTRIESREAD."""
    options, creates, read = Options(words), False, _UNKNOWN
    while options:
        word = options.word()
        if word == "MKSTREAM" and subcommand == "CREATE":
            creates = True
        elif word == "ENTRIESREAD" and options:
            read = options.integer()
            if read < _UNKNOWN:
                raise RedisError("ERR value for ENTRIESREAD must be positive or -1")
        else:
            raise _bad_syntax("XGROUP", subcommand)
    return creates, read


def _changed(stream: StreamValue) -> None:
    stream.has_new_extra = True


@command("xgroup|create", -5, first_key, "Create a consumer group", right=WRITE)
def xgroup_create(c: Context, key: bytes, name: bytes, start: bytes, *words: bytes) -> Reply:
    """XGROUP CREATE key group id | $ [MKSTREAM] [ENTRIESREAD count]"""
    creates, read = _group_options("CREATE", words)
    if len(name) > limits.GROUP_NAME_BYTES_MAX:
        raise above_limit("the name of the group", limits.GROUP_NAME_BYTES_MAX)
    stream = c.read(key, StreamValue)
    if stream is None and not creates:
        raise RedisError(_NO_KEY)
    first = last_id(stream) if start == b"$" else parse_id(start)
    stream = c.open(key, StreamValue)
    groups = state_of(stream)["groups"]
    if name in groups:
        raise RedisError("BUSYGROUP Consumer Group name already exists")
    groups[name] = [first, min(read, state_of(stream)["added"]), {}]
    _changed(stream)
    return OK


@command("xgroup|setid", -5, first_key, "Set where a group continues to read", right=WRITE)
def xgroup_setid(c: Context, key: bytes, name: bytes, start: bytes, *words: bytes) -> Reply:
    """XGROUP SETID key group id | $ [ENTRIESREAD count]"""
    _, read = _group_options("SETID", words)
    stream, group = _managed_group(c, key, name)
    group[0] = last_id(stream) if start == b"$" else {b"-": FIRST_ID, b"+": LAST_ID}.get(start) or parse_id(start)
    group[1] = min(read, state_of(stream)["added"])
    _changed(stream)
    return OK


@command("xgroup|destroy", 4, first_key, "Delete a consumer group", right=WRITE)
def xgroup_destroy(c: Context, key: bytes, name: bytes) -> Reply:
    """XGROUP DESTROY key group"""
    stream = c.read(key, StreamValue)
    if stream is None:
        raise RedisError(_NO_KEY)
    if name not in groups_of(stream):
        return 0
    PendingEntries(stream, name).clear()
    Consumers(stream, name).remove_with_group()
    return 1


@command("xgroup|createconsumer", 5, first_key, "Add a consumer to a group", right=WRITE)
def xgroup_createconsumer(c: Context, key: bytes, name: bytes, consumer: bytes) -> Reply:
    """XGROUP CREATECONSUMER key group consumer"""
    consumers = Consumers(_managed_group(c, key, name)[0], name)
    if consumers.get(consumer) is not None:
        return 0
    consumers.see(consumer, c.now_ms)
    return 1


@command("xgroup|delconsumer", 5, first_key, "Remove a consumer from a group", right=WRITE)
def xgroup_delconsumer(c: Context, key: bytes, name: bytes, consumer: bytes) -> Reply:
    """XGROUP DELCONSUMER key group consumer"""
    stream, _ = _managed_group(c, key, name)
    pending = PendingEntries(stream, name)
    owned = together(pending.remove, [one[1:3] for one in pending.walk(consumer=consumer)])
    Consumers(stream, name).remove(consumer)
    return len(owned)


@command("xreadgroup", -7, stream_keys, "Read entries as a consumer of a group", right=WRITE, flags=BLOCKS)
def xreadgroup(c: Context, *words: bytes) -> Reply:
    """XREADGROUP GROUP group consumer [COUNT count] [BLOCK ms] [CLAIM ms] [NOACK] STREAMS key [key ...] id [id ...]"""
    wanted = parse_read(c, "xreadgroup", Options(words))
    if wanted.member is None:
        raise RedisError("ERR Missing GROUP option for XREADGROUP")
    name, consumer = wanted.member
    reads = [
        (key, _group(c, key, name, " in XREADGROUP with GROUP option")[0], _history_start(text))
        for key, text in zip(wanted.keys, wanted.ids, strict=True)
    ]
    found: list[tuple[bytes, Reply]] = []
    waits_ms: list[int] = []
    for key, stream, after in reads:
        if after is None:
            claimed, wait_ms = _claim_idle(c, stream, name, consumer, wanted)
            waits_ms.append(wait_ms)
            rest = wanted._replace(limit=wanted.limit - len(claimed))
            delivered = claimed + _deliver_new(c, stream, name, consumer, rest)
            is_active = bool(delivered if wanted.acknowledges else claimed)
        else:
            delivered, is_active = _deliver_again(c, stream, name, consumer, after, wanted.limit), False
        consumers = Consumers(stream, name)
        if (delivered and after is None) or _is_unseen(c, consumers, consumer):
            consumers.see(consumer, c.now_ms, is_active=is_active)
        if delivered or after is not None:
            found.append((key, delivered))
    if found:
        return streams_reply(c, found)
    if wanted.block_s is None:
        return NULL_ARRAY
    due_s = min(filter(None, waits_ms), default=0) / 1_000
    return wait(c, Blocked(wanted.keys, wanted.block_s, [(name, wanted.claim_ms)] * len(reads), due_s))


def _is_unseen(c: Context, consumers: Consumers, consumer: bytes) -> bool:
    """Whether a request that delivers nothing must be noted. Only its first attempt looks at the consumer."""
    return not has_waited(c) and ((times := consumers.get(consumer)) is None or c.now_ms - times[0] >= _SEEN_MS)


def _deliver_new(c: Context, stream: StreamValue, name: bytes, consumer: bytes, wanted: ReadOptions) -> list[Reply]:
    """Return the next entries of a group, and move the group past them."""
    group, pending = groups_of(stream)[name], PendingEntries(stream, name)
    new = entries(stream, EntryId(*group[0]).following, LAST_ID, wanted.limit)
    for ms, number, _ in new:
        _advance(stream, group, EntryId(ms, number))
        if wanted.acknowledges:
            pending.put((ms, number), consumer, c.now_ms, 1)
    return [shown(entry) if wanted.claim_ms is None else [*shown(entry), 0, 0] for entry in new]


def _claim_idle(
    c: Context, stream: StreamValue, name: bytes, consumer: bytes, wanted: ReadOptions
) -> tuple[list[Reply], int]:
    """With CLAIM, give idle pending entries to a consumer, the longest idle first. Deleted entries stay, as in Redis.

    Returns each with its idle time and its earlier deliveries. If there is none, it also returns the ms until one can
    be idle, or 0 for never. A group with many pending entries notes their oldest time, which saves reading them again.
    """
    if wanted.claim_ms is None:
        return [], 0
    group, idle_from_ms = groups_of(stream)[name], c.now_ms - wanted.claim_ms
    if wanted.claim_ms and len(group) > 3 and group[3] > idle_from_ms:
        return [], group[3] - idle_from_ms
    pending, claimed = PendingEntries(stream, name), list[Reply]()
    stored = pending.first(pending.count(), first_id(stream))
    idle = ordered([(one[4], one[1:3], one[5]) for one in each(stored) if _is_idle(c, one, wanted.claim_ms)])
    start, count = 0, len(idle) if wanted.limit < 0 else wanted.limit
    while len(claimed) < count and (some := idle[start : 2 * start + count]):
        found = zip(some, together(stream.lists[0].get, [one[1] for one in some]), strict=True)
        for (delivered_ms, entry_id, deliveries), entry in found:
            if entry is not None and len(claimed) < count:
                pending.put(entry_id, consumer, c.now_ms, min(deliveries + 1, n.INT_MAX))
                claimed.append([*shown(entry), max(c.now_ms - delivered_ms, 0), deliveries])
        start += len(some)
    if claimed or len(idle) == len(stored):
        return claimed, 0
    oldest_ms = min([one[4] for one in each(stored) if one[4] > idle_from_ms])
    if len(stored) >= limits.INDEXED_PENDING_MIN and oldest_ms <= c.now_ms:
        group[3:] = [oldest_ms]
        _changed(stream)
    return [], oldest_ms - idle_from_ms


def _history_start(text: bytes) -> EntryId | None:
    """Parse an id of XREADGROUP, after which pending entries are wanted. Returns None for `>`: new entries."""
    if text == b"$":
        raise RedisError(
            "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer "
            "by specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty "
            "result set."
        )
    return None if text == b">" else parse_id(text)


def _advance(stream: StreamValue, group: Group, delivered: EntryId) -> None:
    """Move a consumer group past a delivered entry, and count it as read.

    The stream's last entry corrects the count, because the stored count of an old group began at 0 wherever the group
    started.
    """
    last = EntryId(*group[0])
    is_counted = group[1] != _UNKNOWN and last >= first_id(stream) and not _has_gaps(stream, last)
    is_counted = is_counted and delivered != last_id(stream)
    group[0], group[1] = delivered, group[1] + 1 if is_counted else _entries_until(stream, delivered)


def _has_gaps(stream: StreamValue, start: EntryId) -> bool:
    """Whether XDEL has deleted an entry from this id on. Trims do not count."""
    return deleted_id(stream) != FIRST_ID and start <= deleted_id(stream)


def _entries_until(stream: StreamValue, until: EntryId) -> int:
    """Return how many entries were ever added up to this id, or -1 if unknown. Only the stream's ends tell it."""
    added: int = state_of(stream)["added"]
    last, first, deleted = last_id(stream), first_id(stream), deleted_id(stream)
    if not added or until == last or (not len(stream) and until < last):
        return added
    if until > first or deleted >= first or FIRST_ID < until < deleted:
        return _UNKNOWN
    return added - len(stream) + (until == first)


def _lag(stream: StreamValue, group: Group) -> int | None:
    """The number of entries that the group has not read; None if it is unknown."""
    last = EntryId(*group[0])
    if not len(stream) or max(last, deleted_id(stream)) < first_id(stream):
        return len(stream)
    read = group[1] if group[1] != _UNKNOWN and not _has_gaps(stream, last) else _entries_until(stream, last)
    return None if read == _UNKNOWN else int(state_of(stream)["added"] - read)


def _deliver_again(
    c: Context, stream: StreamValue, group: bytes, consumer: bytes, after: EntryId, count: int
) -> list[Reply]:
    """Return a consumer's pending entries after an id, and count another delivery of each at the present time.

    It takes at most `count`, or all if that is negative. An entry that was deleted from the stream has no fields, and
    is not counted.
    """
    pending = PendingEntries(stream, group)
    owned = [*islice(pending.walk(after.following, consumer), None if count < 0 else count)]
    replies: list[Reply] = []
    for one, entry in zip(owned, together(stream.lists[0].get, [one[1:3] for one in owned]), strict=True):
        replies.append(shown(entry) if entry is not None else [b"%d-%d" % one[1:3], NULL_ARRAY])
        if entry is not None:
            pending.put(one[1:3], consumer, c.now_ms, min(one[5] + 1, n.INT_MAX))
    return replies


@command("xack", -4, first_key, "Acknowledge entries of a group", right=WRITE)
def xack(c: Context, key: bytes, name: bytes, *ids: bytes) -> Reply:
    """XACK key group id [id ...]"""
    stream = c.read(key, StreamValue)
    if stream is None or name not in state_of(stream)["groups"]:
        return 0
    return sum(together(PendingEntries(stream, name).remove, [parse_id(one) for one in ids]))


@command("xpending", -3, first_key, "List the entries that are not acknowledged", right=READ)
def xpending(c: Context, key: bytes, name: bytes, *words: bytes) -> Reply:
    """XPENDING key group [[IDLE ms] start end count [consumer]]"""
    if not words:
        stream, _ = _group(c, key, name)
        pending = PendingEntries(stream, name)
        counts = pending.counts()
        if not counts:
            return [0, None, None, NULL_ARRAY]
        consumers = [[consumer, b"%d" % count] for consumer, count in sorted(counts.items())]
        return [counts.total(), b"%d-%d" % pending.first(1)[0][1:3], b"%d-%d" % pending.last()[1:3], consumers]
    idle_ms, rest = 0, words
    if words[0].upper() == b"IDLE":
        idle_ms, rest = n.integer(words[1] if len(words) > 1 else b""), words[2:]
    if len(rest) not in (3, 4):
        raise RedisError(SYNTAX_ERROR)
    (start, end), count = range_ids(rest[0], rest[1]), max(n.integer(rest[2]), 0)
    stream, _ = _group(c, key, name)
    shown_entries = (
        [b"%d-%d" % one[1:3], one[3], max(c.now_ms - one[4], 0), one[5]]
        for one in takewhile(lambda one: one[1:3] <= end, PendingEntries(stream, name).walk(start, *rest[3:]))
        if _is_idle(c, one, idle_ms)
    )
    return [*islice(shown_entries, count)]


@command("xclaim", -6, first_key, "Give pending entries to another consumer", right=WRITE)
def xclaim(c: Context, key: bytes, name: bytes, consumer: bytes, idle: bytes, *words: bytes) -> Reply:
    """XCLAIM key group consumer min-idle id [id ...] [IDLE ms] [TIME ms] [RETRYCOUNT count] [FORCE] [JUSTID]"""
    stream, group = _group(c, key, name)
    least_ms = max(n.integer(idle, "ERR Invalid min-idle-time argument for XCLAIM"), 0)
    at = next((place for place, word in enumerate(words) if not word[:1].isdigit()), len(words))
    wanted, claim = [parse_id(one) for one in words[:at]], _parse_claim(Options(words[at:]), c.now_ms)
    group[0] = max(EntryId(*group[0]), claim.last)
    claimed: list[Reply] = []
    pending = PendingEntries(stream, name)
    together(lambda one: (pending.get(one), stream.lists[0].get(one)), wanted)
    for one in wanted:
        old, entry = pending.get(one), stream.lists[0].get(one)
        if entry is None:
            pending.remove(one)
        elif claim.forces if old is None else _is_idle(c, old, least_ms):
            count = claim.deliveries if claim.deliveries >= 0 else (old[5] if old else 1) + (not claim.only_ids)
            pending.put(one, consumer, claim.delivered_ms, min(count, n.INT_MAX))
            claimed.append(bytes(one) if claim.only_ids else shown(entry))
    Consumers(stream, name).see(consumer, c.now_ms, is_active=bool(claimed))
    return claimed


def _is_idle(c: Context, pending: Pending, least_ms: int) -> bool:
    """Whether an entry was delivered at least `least_ms` ago. A time from a clock that is ahead counts as now."""
    return max(c.now_ms - pending[4], 0) >= least_ms


class _Claim(NamedTuple):
    """The options of XCLAIM. `deliveries` is RETRYCOUNT; if it is negative, the claim counts as a delivery."""

    delivered_ms: int
    deliveries: int
    last: EntryId
    forces: bool
    only_ids: bool


def _parse_claim(options: Options, now_ms: int) -> _Claim:
    delivered_ms, deliveries, last = now_ms, -1, FIRST_ID
    flags: set[str] = set()
    while options:
        given = options.value().decode("latin-1")
        word = given.upper()
        if word in ("IDLE", "TIME", "RETRYCOUNT") and options:
            value = n.integer(options.value(), f"ERR Invalid {word} option argument for XCLAIM")
            delivered_ms = {"IDLE": now_ms - value, "TIME": value}.get(word, delivered_ms)
            deliveries = value if word == "RETRYCOUNT" else deliveries
        elif word == "LASTID" and options:
            last = parse_id(options.value())
        elif word in ("FORCE", "JUSTID"):
            flags.add(word)
        else:
            raise RedisError(f"ERR Unrecognized XCLAIM option '{given}'")
    delivered_ms = delivered_ms if 0 <= delivered_ms <= now_ms else now_ms
    return _Claim(delivered_ms, deliveries, last, "FORCE" in flags, "JUSTID" in flags)


@command("xautoclaim", -6, first_key, "Find and claim idle pending entries", right=WRITE)
def xautoclaim(c: Context, key: bytes, name: bytes, consumer: bytes, idle: bytes, start: bytes, *words: bytes) -> Reply:
    """XAUTOCLAIM key group consumer min-idle start [COUNT count] [JUSTID]"""
    least_ms = n.integer(idle, "ERR Invalid min-idle-time argument for XAUTOCLAIM")
    first, options, count, only_ids = range_ids(start, b"+")[0], Options(words), 100, False
    while options:
        word = options.word()
        if word == "COUNT":
            count = n.integer(options.value(), "ERR COUNT must be > 0")
            if not 1 <= count <= n.INT_MAX // _ID_BYTES:
                raise RedisError("ERR COUNT must be > 0")
        elif word == "JUSTID":
            only_ids = True
        else:
            raise RedisError(SYNTAX_ERROR)
    stream, _ = _group(c, key, name)
    claimed: list[Reply] = []
    deleted: list[Reply] = []
    following = b"0-0"
    pending = PendingEntries(stream, name)
    found = pending.first(count * _EXAMINED + 1, first)
    together(stream.lists[0].get, [one[1:3] for one in found[:count]])
    for examined, one in enumerate(found):
        if len(claimed) + len(deleted) == count or examined == count * _EXAMINED:
            following = b"%d-%d" % one[1:3]
            break
        entry = stream.lists[0].get(one[1:3])
        if entry is None:
            pending.remove(one[1:3])
            deleted.append(b"%d-%d" % one[1:3])
        elif _is_idle(c, one, least_ms):
            pending.put(one[1:3], consumer, c.now_ms, min(one[5] + (not only_ids), n.INT_MAX))
            claimed.append(b"%d-%d" % one[1:3] if only_ids else shown(entry))
    Consumers(stream, name).see(consumer, c.now_ms, is_active=bool(claimed))
    return [following, claimed, deleted]


@command("xinfo|stream", -3, first_key, "Describe a stream", right=READ)
def xinfo_stream(c: Context, key: bytes, *words: bytes) -> Reply:
    """XINFO STREAM key [FULL [COUNT count]]"""
    stream = c.read(key, StreamValue)
    if stream is None:
        raise RedisError("ERR no such key")
    state = state_of(stream)
    reply: dict[Reply, Reply] = {
        b"length": len(stream),
        b"radix-tree-keys": len(stream.lists[0].root.numbers),
        b"radix-tree-nodes": len(stream.lists[0].root.numbers) + 1,
        b"last-generated-id": bytes(last_id(stream)),
        b"max-deleted-entry-id": bytes(deleted_id(stream)),
        b"entries-added": state["added"],
        b"recorded-first-entry-id": bytes(first_id(stream)),
    }
    if words:
        return reply | _full(stream, words)
    ends = [shown(stream.lists[0][place]) for place in (0, len(stream) - 1)] if len(stream) else [None, None]
    return reply | {b"groups": len(state["groups"]), b"first-entry": ends[0], b"last-entry": ends[1]}


def _full(stream: StreamValue, words: Sequence[bytes]) -> dict[Reply, Reply]:
    """Parse `FULL [COUNT count]` of XINFO STREAM, and return the reply's entries and consumer groups.

    Each list of entries or pending entries has at most COUNT items: 10 by default, and all with 0.
    """
    if [word.upper() for word in words[:2]] != ([b"FULL", b"COUNT"] if len(words) == 3 else [b"FULL"]):
        raise _bad_syntax("XINFO", "STREAM")
    most = n.integer(words[2]) if len(words) == 3 else _SHOWN
    most = _SHOWN if most < 0 else most or len(stream) + len(stream.lists[1])
    groups: list[Reply] = []
    for row, name in zip(_group_rows(stream), sorted(groups_of(stream)), strict=True):
        pending, members = PendingEntries(stream, name), Consumers(stream, name).all()
        counts, owned = pending.counts(), pending.first_of_each(members, most)
        consumers: list[Reply] = []
        for consumer, (seen_ms, active_ms) in each(members.items()):
            pel = [[b"%d-%d" % one[1:3], one[4], one[5]] for one in owned[consumer]]
            times: dict[Reply, Reply] = {b"name": consumer, b"seen-time": seen_ms, b"active-time": active_ms}
            consumers.append(times | {b"pel-count": counts[consumer], b"pending": pel})
        del row[b"pending"], row[b"consumers"]
        shown_pending = [[b"%d-%d" % one[1:3], one[3], one[4], one[5]] for one in pending.first(most)]
        groups.append(row | {b"pel-count": counts.total(), b"pending": shown_pending, b"consumers": consumers})
    return {b"entries": [shown(entry) for entry in stream.lists[0].slice(0, most)], b"groups": groups}


@command("xinfo|groups", 3, first_key, "Describe the groups of a stream", right=READ)
def xinfo_groups(c: Context, key: bytes) -> Reply:
    """XINFO GROUPS key"""
    stream = c.read(key, StreamValue)
    if stream is None:
        raise RedisError("ERR no such key")
    return _group_rows(stream)


def _group_rows(stream: StreamValue) -> list[dict[Reply, Reply]]:
    return [
        {
            b"name": name,
            b"consumers": consumer_count(group),
            b"pending": PendingEntries(stream, name).count(),
            b"last-delivered-id": bytes(EntryId(*group[0])),
            b"entries-read": None if group[1] == _UNKNOWN else group[1],
            b"lag": _lag(stream, group),
        }
        for name, group in sorted(state_of(stream)["groups"].items())
    ]


@command("xinfo|consumers", 4, first_key, "Describe the consumers of a group", right=READ)
def xinfo_consumers(c: Context, key: bytes, name: bytes) -> Reply:
    """XINFO CONSUMERS key group"""
    stream, _ = _managed_group(c, key, name, "ERR no such key")
    owners = PendingEntries(stream, name).counts()
    return [
        {
            b"name": consumer,
            b"pending": owners[consumer],
            b"idle": max(c.now_ms - seen_ms, 0),
            b"inactive": max(c.now_ms - active_ms, 0) if active_ms >= 0 else -1,
        }
        for consumer, (seen_ms, active_ms) in each(Consumers(stream, name).all().items())
    ]
