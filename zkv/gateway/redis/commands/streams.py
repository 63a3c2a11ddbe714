"""Commands on the entries of streams."""

from collections.abc import Sequence
from functools import partial
from typing import Any, Final, NamedTuple, cast

from zkv.gateway.redis.commands.flags import BLOCKS
from zkv.gateway.redis.commands.lists import read_awaited, wait
from zkv.gateway.redis.commands.options import Options
from zkv.gateway.redis.commands.registry import Blocked, Context, command, first_key, from_place, wrong_arity
from zkv.gateway.redis.commands.required_rights import READ, WRITE
from zkv.gateway.redis.commands.work_limits import check_repeated_keys
from zkv.gateway.redis.model.collections import StreamValue
from zkv.gateway.redis.model.missing_rows import together
from zkv.gateway.redis.protocol import numbers as n
from zkv.gateway.redis.protocol.replies import NULL_ARRAY, OK, SYNTAX_ERROR, RedisError, Reply

PART_MAX: Final = 2**64 - 1
_TRIMMED_TOGETHER: Final = 100
INVALID_ID: Final = "ERR Invalid stream ID specified as stream command argument"


class EntryId(NamedTuple):
    """The id of an entry: a time in ms and a number."""

    ms: int
    number: int

    def __bytes__(self) -> bytes:
        return b"%d-%d" % self

    @property
    def following(self) -> "EntryId":
        """The next id. After the highest one, it is outside the range of ids."""
        return EntryId(self.ms, self.number + 1) if self.number < PART_MAX else EntryId(self.ms + 1, 0)


FIRST_ID, LAST_ID = EntryId(0, 0), EntryId(PART_MAX, PART_MAX)
Entry = tuple[int, int, Sequence[bytes]]  # id, then fields and values in turn


def parse_id(text: bytes, number: int = 0, error: str = INVALID_ID) -> EntryId:
    """Parse a stream id `MS-NUMBER`, or `MS`, whose second part is then `number`. Raises RedisError."""
    first, dash, second = text.partition(b"-")
    return EntryId(n.unsigned(first, error), n.unsigned(second, error) if dash else number)


def state_of(stream: StreamValue) -> dict[str, Any]:
    """Return the stream's mutable `extra`, and create it for a new stream.

    It has the last id, the highest deleted id, the number of entries ever added, and the consumer groups. After a
    change, the caller sets `has_new_extra`.
    """
    if stream.extra is None:
        stream.extra = {"last": FIRST_ID, "deleted": FIRST_ID, "added": 0, "groups": {}}
    return cast(dict[str, Any], stream.extra)


def last_id(stream: StreamValue | None) -> EntryId:
    """Return the last id that XADD or XSETID has set, even if its entry is gone; 0-0 without a stream."""
    return FIRST_ID if stream is None else EntryId(*state_of(stream)["last"])


def first_id(stream: StreamValue) -> EntryId:
    """The id of the first entry; 0-0 if there is none. This loads no page."""
    return EntryId(*stream.lists[0].first_key()) if len(stream) else FIRST_ID


def deleted_id(stream: StreamValue) -> EntryId:
    """Return the highest id that XDEL has deleted, or that XSETID has set as such; 0-0 if none. Trims do not count."""
    return EntryId(*state_of(stream)["deleted"])


def shown(entry: Entry) -> list[Reply]:
    """Return an entry as a reply: its id as text, and the list of its fields and values."""
    return [b"%d-%d" % entry[:2], entry[2]]


def entries(
    stream: StreamValue | None, start: EntryId, end: EntryId, count: int, *, from_end: bool = False
) -> list[Entry]:
    """Return in ascending order the first `count` entries from `start` to `end`, both included.

    With `from_end`, it takes the last `count` entries instead. A negative `count` means all.
    """
    if stream is None or start > end:
        return []
    first, after = together(partial(_index_of, stream), (start, end.following))
    count = after - first if count < 0 else min(count, after - first)
    return stream.lists[0].slice(after - count, after) if from_end else stream.lists[0].slice(first, first + count)


def _index_of(stream: StreamValue, entry: EntryId) -> int:
    """The index of the first entry from this id on. At an end of the stream, it loads no page."""
    if entry <= first_id(stream):
        return 0
    return len(stream) if entry > last_id(stream) else stream.lists[0].find(entry)[0]


@command("xadd", -5, first_key, "Append an entry to a stream", right=WRITE, elements=from_place(2))
def xadd(c: Context, key: bytes, *words: bytes) -> Reply:
    """XADD key [NOMKSTREAM] [MAXLEN | MINID [= | ~] threshold [LIMIT count]] * | id field value [field value ...]"""
    options, creates = Options(words), True
    trim: Trim | None = None
    word = options.value()
    while word.upper() in (b"NOMKSTREAM", b"MAXLEN", b"MINID"):
        if word.upper() == b"NOMKSTREAM":
            creates = False
        else:
            trim = parse_trim(word.decode().upper(), options, trim)
        word = options.value()
    ms, number = _given_id(word)
    fields = options.rest()
    if not fields or len(fields) % 2:
        raise RedisError(wrong_arity("xadd"))
    if (ms, number) == FIRST_ID:
        raise RedisError("ERR The ID specified in XADD must be greater than 0-0")
    stream = c.read(key, StreamValue)
    if stream is None and not creates:
        return None
    given = _new_id(ms, number, last_id(stream), c.now_ms)
    stream = c.open(key, StreamValue)
    state = state_of(stream)
    stream.lists[0].insert(len(stream), (*given, list(c.elements(fields))))
    state["last"], state["added"], stream.has_new_extra = given, state["added"] + 1, True
    if trim is not None:
        trim_stream(stream, trim)
    return bytes(given)


def _given_id(text: bytes) -> tuple[int | None, int | None]:
    """The parts of the id of a new entry; None for those that `*` or `MS-*` leaves open."""
    if text == b"*":
        return None, None
    if text.endswith(b"-*"):
        return parse_id(text[:-1] + b"0").ms, None
    return parse_id(text)


def _new_id(ms: int | None, number: int | None, last: EntryId, now_ms: int) -> EntryId:
    if last == LAST_ID:
        raise RedisError("ERR The stream has exhausted the last possible ID, unable to add more items")
    if ms is None:
        return max(EntryId(now_ms, 0), last.following)
    given = max(EntryId(ms, 0), last.following) if number is None else EntryId(ms, number)
    if given <= last or given.ms != ms:
        raise RedisError("ERR The ID specified in XADD is equal or smaller than the target stream top item")
    return given


class Trim(NamedTuple):
    """A trim that keeps `length` entries, or those from `lowest` on. It removes at most `limit`; 0 means no limit.

    An approximate trim removes only whole blocks of 100 added entries, as in Redis, unless it empties the stream.
    """

    length: int
    lowest: EntryId | None
    limit: int
    is_approximate: bool


def parse_trim(how: str, options: Options, earlier: Trim | None) -> Trim:
    """Parse the words after `how`, which is MAXLEN or MINID. `~` makes the trim approximate.

    Raises RedisError if the command already has an `earlier` trim.
    """
    if earlier is not None:
        raise RedisError("ERR syntax error, MAXLEN and MINID options at the same time are not compatible")
    text = options.value()
    is_approximate = text == b"~"
    if text in (b"~", b"="):
        text = options.value()
    length, lowest = 0, None
    if how == "MAXLEN":
        length = n.integer(text)
        if length < 0:
            raise RedisError("ERR The MAXLEN argument must be >= 0.")
    else:
        lowest = parse_id(text)
    limit = 0
    if options and options.peek() == "LIMIT":
        options.word()
        limit = n.count(options.value(), "ERR The LIMIT argument must be >= 0.")
        if not is_approximate:
            raise RedisError("ERR syntax error, LIMIT cannot be used without the special ~ option")
    return Trim(length, lowest, limit, is_approximate)


def trim_stream(stream: StreamValue, trim: Trim) -> int:
    """Remove the oldest entries as far as `trim` asks, and return their number.

    An entry that is pending in a consumer group is removed too, but the consumer group still lists it as pending.
    """
    items = stream.lists[0]
    count = len(items) - trim.length if trim.lowest is None else _index_of(stream, trim.lowest)
    count = max(min(count, trim.limit or count), 0)
    if trim.is_approximate and count < len(items):
        removed = state_of(stream)["added"] - len(items) if len(items) > _TRIMMED_TOGETHER else 0
        count = max(count - (removed + count) % _TRIMMED_TOGETHER, 0)
    items.delete(0, count)
    return count


@command("xtrim", -4, first_key, "Remove the oldest entries", right=WRITE)
def xtrim(c: Context, key: bytes, *words: bytes) -> Reply:
    """XTRIM key MAXLEN | MINID [= | ~] threshold [LIMIT count]"""
    options, trim = Options(words), None
    while options or trim is None:
        how = options.word()
        if how not in ("MAXLEN", "MINID"):
            raise RedisError(SYNTAX_ERROR)
        trim = parse_trim(how, options, trim)
    stream = c.read(key, StreamValue)
    return 0 if stream is None else trim_stream(stream, trim)


@command("xdel", -3, first_key, "Remove entries by their IDs", right=WRITE)
def xdel(c: Context, key: bytes, *ids: bytes) -> Reply:
    """XDEL key id [id ...]"""
    stream = c.read(key, StreamValue)
    if stream is None:
        return 0
    wanted = [parse_id(one) for one in ids]
    removed = [EntryId(*one[:2]) for one in together(stream.lists[0].remove, wanted) if one is not None]
    if removed:
        state_of(stream)["deleted"], stream.has_new_extra = max(deleted_id(stream), *removed), True
    return len(removed)


@command("xlen", 2, first_key, "Count the entries of a stream", right=READ)
def xlen(c: Context, key: bytes) -> Reply:
    """XLEN key"""
    stream = c.read(key, StreamValue)
    return 0 if stream is None else len(stream)


def range_ids(first: bytes, last: bytes) -> tuple[EntryId, EntryId]:
    """The limits of a range, both included. `(` excludes an id; `-` and `+` are the lowest and the highest."""
    start = FIRST_ID if first == b"-" else LAST_ID if first == b"+" else parse_id(first.removeprefix(b"("))
    end = LAST_ID if last == b"+" else FIRST_ID if last == b"-" else parse_id(last.removeprefix(b"("), PART_MAX)
    if first[:1] == b"(":
        if start == LAST_ID:
            raise RedisError("ERR invalid start ID for the interval")
        start = start.following
    if last[:1] == b"(":
        if end == FIRST_ID:
            raise RedisError("ERR invalid end ID for the interval")
        end = EntryId(end.ms, end.number - 1) if end.number else EntryId(end.ms - 1, PART_MAX)
    return start, end


def _count(words: Sequence[bytes]) -> int:
    if not words:
        return -1
    if len(words) != 2 or words[0].upper() != b"COUNT":
        raise RedisError(SYNTAX_ERROR)
    return max(n.integer(words[1]), 0)


@command("xrange", -4, first_key, "Read a range of entries", right=READ)
def xrange(c: Context, key: bytes, first: bytes, last: bytes, *words: bytes) -> Reply:
    """XRANGE key start end [COUNT count]"""
    (start, end), count = range_ids(first, last), _count(words)
    stream = c.read(key, StreamValue)
    if stream is not None and not count:
        return NULL_ARRAY
    return [shown(entry) for entry in entries(stream, start, end, count)]


@command("xrevrange", -4, first_key, "Read a range of entries, newest first", right=READ)
def xrevrange(c: Context, key: bytes, last: bytes, first: bytes, *words: bytes) -> Reply:
    """XREVRANGE key end start [COUNT count]"""
    (start, end), count = range_ids(first, last), _count(words)
    stream = c.read(key, StreamValue)
    if stream is not None and not count:
        return NULL_ARRAY
    return [shown(entry) for entry in reversed(entries(stream, start, end, count, from_end=True))]


def stream_keys(words: Sequence[bytes]) -> Sequence[bytes]:
    """The keys of XREAD and XREADGROUP."""
    at = 0
    while at < len(words) and words[at].upper() != b"STREAMS":
        at += 3 if words[at].upper() == b"GROUP" else 1
    rest = words[at + 1 :]
    return rest[: len(rest) // 2]


class ReadOptions(NamedTuple):
    """The parsed arguments of XREAD and XREADGROUP.

    `limit` is COUNT, or -1 for all entries. `block_s` is None without BLOCK, and 0 for a wait without a limit.
    `acknowledges` is False with NOACK; otherwise the delivered entries stay pending until XACK.
    """

    keys: Sequence[bytes]
    ids: Sequence[bytes]
    limit: int
    block_s: float | None
    acknowledges: bool
    member: tuple[bytes, bytes] | None  # the group and the consumer
    claim_ms: int | None  # CLAIM: pending entries that are idle for so long are delivered too


def parse_read(c: Context, name: str, options: Options) -> ReadOptions:
    """Parse the arguments of XREAD or XREADGROUP, as `name` says. Raises RedisError, also for too much work."""
    count, block_s, acknowledges, member, claim_ms = -1, None, True, None, None
    while (word := options.word()) != "STREAMS":
        if word == "COUNT":
            count = max(options.integer(), 0) or -1
        elif word == "BLOCK":
            block_s = _duration_ms(options, "timeout", "is negative") / 1_000
        elif word in ("GROUP", "NOACK", "CLAIM") and name == "xread":
            raise RedisError(f"ERR The {word} option is only supported by XREADGROUP. You called XREAD instead.")
        elif word == "GROUP":
            member = options.value(), options.value()
        elif word == "NOACK":
            acknowledges = False
        elif word == "CLAIM":
            claim_ms = _duration_ms(options, "min-idle-time", "must be a positive integer")
        else:
            raise RedisError(SYNTAX_ERROR)
    rest = options.rest()
    if not rest or len(rest) % 2:
        ids = "an ID, '+', or '$'" if name == "xread" else "an ID or '>'"
        raise RedisError(f"ERR Unbalanced '{name}' list of streams: for each stream key {ids} must be specified.")
    half = len(rest) // 2
    check_repeated_keys(rest[:half], lambda key: _items(c, key))
    return ReadOptions(rest[:half], rest[half:], count, block_s, acknowledges, member, claim_ms)


def _duration_ms(options: Options, name: str, if_negative: str) -> int:
    duration_ms = n.integer(options.value(), f"ERR {name} is not an integer or out of range")
    if duration_ms < 0:
        raise RedisError(f"ERR {name} {if_negative}")
    return duration_ms


def _items(c: Context, key: bytes) -> int:
    """Return the number of a stream's entries plus its pending entries, or 0 if the key is no stream."""
    stream = c.find(key)
    return sum(map(len, stream.lists[:2])) if isinstance(stream, StreamValue) else 0


def _read_after(c: Context, key: bytes, stream: StreamValue | None, text: bytes) -> EntryId:
    """Return the id after which XREAD reads, for the argument `text`.

    `$` is the stream's last id when the command first ran, which is kept in `c.memory` while it waits. `+` is the id
    before the last entry, or like `$` if the stream was empty.
    """
    if text == b">":
        raise RedisError(
            "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option."
        )
    if text == b"+" and stream and key not in c.memory:
        return EntryId(*stream.lists[0][len(stream) - 2][:2]) if len(stream) > 1 else FIRST_ID
    if text in (b"$", b"+"):
        return cast(EntryId, c.memory.setdefault(key, last_id(stream)))
    return parse_id(text)


def streams_reply(c: Context, found: Sequence[tuple[bytes, Reply]]) -> Reply:
    """Return (key, entries) pairs as the reply of XREAD or XREADGROUP: a map in version 3, else an array."""
    return dict(found) if c.version == 3 else [[key, one] for key, one in found]


@command("xread", -4, stream_keys, "Read the entries after an ID, or wait for one", right=READ, flags=BLOCKS)
def xread(c: Context, *words: bytes) -> Reply:
    """XREAD [COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]"""
    wanted = parse_read(c, "xread", Options(words))
    found: list[tuple[bytes, Reply]] = []
    starts: list[EntryId] = []
    for key, text in zip(wanted.keys, wanted.ids, strict=True):
        stream = read_awaited(c, key, StreamValue)
        starts.append(_read_after(c, key, stream, text))
        if new := entries(stream, starts[-1].following, LAST_ID, wanted.limit):
            found.append((key, [shown(entry) for entry in new]))
    if found:
        return streams_reply(c, found)
    return NULL_ARRAY if wanted.block_s is None else wait(c, Blocked(wanted.keys, wanted.block_s, starts))


@command("xsetid", -3, first_key, "Set the last ID of a stream", right=WRITE)
def xsetid(c: Context, key: bytes, given: bytes, *words: bytes) -> Reply:
    """XSETID key id [ENTRIESADDED count] [MAXDELETEDID id]"""
    new, options, added, deleted = parse_id(given), Options(words), None, FIRST_ID
    while options:
        word = options.word()
        if word == "ENTRIESADDED":
            added = options.integer()
            if added < 0:
                raise RedisError("ERR entries_added must be positive")
        elif word == "MAXDELETEDID":
            deleted = parse_id(options.value())
            if new < deleted:
                raise RedisError("ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id")
        else:
            raise RedisError(SYNTAX_ERROR)
    stream = c.read(key, StreamValue)
    if stream is None:
        raise RedisError("ERR no such key")
    if new < deleted_id(stream):
        raise RedisError("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id")
    if len(stream) and new < EntryId(*stream.lists[0][len(stream) - 1][:2]):
        raise RedisError("ERR The ID specified in XSETID is smaller than the target stream top item")
    if added is not None and added < len(stream):
        raise RedisError("ERR The entries_added specified in XSETID is smaller than the target stream length")
    state = state_of(stream)
    state["last"], stream.has_new_extra = new, True
    state["added"] = state["added"] if added is None else added
    state["deleted"] = state["deleted"] if deleted == FIRST_ID else deleted
    return OK
