"""The console's reads and edits of Redis keys, through sessions of a server in memory."""

import asyncio
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest

from tests.gateway.access.policies import access_of, login_of, rules_of
from tests.gateway.redis.memory_rows import MemoryRows
from zkv.core.access.rules import Right
from zkv.errors import AccessDeniedError, ConditionFailed, InvalidRequest, QuotaExceeded
from zkv.gateway.dashboard import redis_keys
from zkv.gateway.dashboard.redis_commands import RedisCommands, redis_commands
from zkv.gateway.dashboard.redis_keys import RedisKeys
from zkv.gateway.dashboard.sources import Edit
from zkv.gateway.http import limits
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.engine.error_replies import error_reply
from zkv.gateway.redis.server.service import RedisServer

pytestmark = pytest.mark.rule(40)

RULES = rules_of(writer=(Right.WRITE, "redis-0"), reader=(Right.READ, "redis-0"))


class Database:
    """A call is a command of another client. The methods are for the key `k`."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.user, self._run = "writer", loop.run_until_complete
        self._server = RedisServer(MemoryRows(), 0, Channels(), access=access_of(RULES))
        self.other = RedisCommands(self._server.new_session, "")
        self.other.session.rights.login = login_of("writer", RULES)
        self._keys = RedisKeys(None, "redis-0", self._connect)

    async def _connect(self) -> Any:
        return redis_commands(self._server.new_session, 0, login_of(self.user, RULES), "")

    def __call__(self, *words: Any) -> Any:
        return self._run(self.other(*words))

    def item(self, element: str | None = None, search: str = "", cursor: str | None = None) -> Any:
        return self._run(self._keys.item("k", element, search, cursor))

    def edit(self, action: Any, seen: str, **fields: Any) -> None:
        self._run(self._keys.edit(Edit(action, "k", seen, **fields)))

    def elements(self, search: str = "") -> list[tuple[str, str]]:
        pages = [self.item(search=search)]
        while pages[-1]["cursor"]:
            pages.append(self.item(search=search, cursor=pages[-1]["cursor"]))
        return [(one["name"], one["preview"]) for page in pages for one in page["elements"]]


@pytest.fixture
def redis() -> Iterator[Database]:
    with asyncio.Runner() as runner:
        yield Database(runner.get_loop())


def test_a_reached_quota_is_no_overload(redis: Database, monkeypatch: pytest.MonkeyPatch) -> None:
    async def refuse(*_: object) -> bytes:
        return f"-{error_reply(QuotaExceeded('the table is full'))}\r\n".encode()

    monkeypatch.setattr(redis.other, "session", SimpleNamespace(handle=refuse))
    with pytest.raises(QuotaExceeded, match="raise the quota"):
        redis("SET", "k", "v")


def test_a_string_keeps_its_bytes_and_its_expiry_time(redis: Database) -> None:
    redis("SET", "k", b"a\xff\r\n", "EX", 100)
    item, expiry = redis.item(), redis("PEXPIRETIME", "k")
    redis.edit("set", item["seen"], value=item["value"] + "b", type="string")
    assert (redis("GET", "k"), redis("PEXPIRETIME", "k")) == (b"a\xff\r\nb", expiry)
    for action in ("set", "delete"):
        with pytest.raises(ConditionFailed):
            redis.edit(action, item["seen"])
    redis.edit("expire", "any", ttl="never")
    assert redis("TTL", "k") == -1
    redis.edit("delete", redis.item()["seen"])
    assert redis.item() is None


@pytest.mark.parametrize(
    ("kind", "element", "name", "after"),
    [
        ("hash", "f", "f", ("f", "2")),
        ("list", "", "0", ("0", "2")),
        ("set", "", "1", ("2", "2")),
        ("zset", "m", "m", ("m", "2")),
    ],
)
def test_elements_are_added_changed_and_deleted(
    redis: Database, kind: str, element: str, name: str, after: Any
) -> None:
    redis.edit("set", "", value="1", type=kind, element=element, ttl="1h")
    with pytest.raises(ConditionFailed):
        redis.edit("set", "", value="1", type=kind, element=element)
    seen, expiry = redis.item(name)["seen"], redis("PEXPIRETIME", "k")
    redis.edit("set", seen, value="2", element=name)
    assert (redis.elements(), redis("PEXPIRETIME", "k"), expiry > 0) == ([after], expiry, True)
    with pytest.raises(ConditionFailed):
        redis.edit("delete", seen, element=name)
    redis.edit("delete", redis.item(after[0])["seen"], element=after[0])
    assert redis("EXISTS", "k") == 0


def test_entries_of_a_stream_are_added_and_deleted_but_not_changed(redis: Database) -> None:
    redis.edit("set", "", value="a: 1\nb: x: y", type="stream", element="")
    ((name, fields),) = redis("XRANGE", "k", "-", "+")
    assert fields == [b"a", b"1", b"b", b"x: y"]
    seen = redis.item(name.decode())["seen"]
    with pytest.raises(InvalidRequest):
        redis.edit("set", seen, value="a: 2", element=name.decode())
    redis.edit("delete", seen, element=name.decode())
    assert redis("XLEN", "k") == 0


def test_only_the_chosen_one_of_equal_elements_is_deleted(redis: Database) -> None:
    redis("RPUSH", "k", "a", "b", "a")
    redis.edit("delete", redis.item("2")["seen"], element="2")
    assert redis("LRANGE", "k", 0, -1) == [b"a", b"b"]


@pytest.mark.parametrize("command", ["HSET k {0} {0}", "RPUSH k {0}", "SADD k {0}", "ZADD k {0} {0}", "XADD k * a {0}"])
def test_pages_have_each_element_once(redis: Database, command: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CONSOLE_PAGE_ITEMS", 2)
    for number in range(5):
        redis(*command.format(number).split())
    assert sorted(value[-1] for _, value in redis.elements()) == [*"01234"]


def test_a_key_with_too_large_elements_can_be_deleted(redis: Database, monkeypatch: pytest.MonkeyPatch) -> None:
    redis("RPUSH", "k", "a" * 200)
    monkeypatch.setattr(limits, "REPLY_BYTES_MAX", 100)
    item = redis.item()
    assert (item["length"], "elements" in item, "100 bytes" in item["problem"]) == (1, False, True)
    redis.edit("delete", item["seen"])
    assert redis("EXISTS", "k") == 0


def test_an_escaped_star_is_no_wildcard(redis: Database) -> None:
    redis("HSET", "k", "a*b", 1, "ab", 2)
    assert redis.elements(r"a\*") == [("a*b", "1")]


@pytest.mark.parametrize(("field", "result"), [("other", [b"mine", b"theirs"]), ("f", [b"theirs", None])])
def test_a_write_between_comparison_and_commit_is_not_lost(
    redis: Database, field: str, result: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    redis("HSET", "k", "f", "old")
    compare, writes = redis_keys._commands, [("HSET", "k", field, "theirs")]

    async def compare_and_interfere(*arguments: Any) -> Any:
        commands = await compare(*arguments)
        while writes:
            await redis.other(*writes.pop())
        return commands

    monkeypatch.setattr(redis_keys, "_commands", compare_and_interfere)
    try:
        redis.edit("set", redis.item("f")["seen"], value="mine", element="f")
    except ConditionFailed:
        assert field == "f"
    assert redis("HMGET", "k", "f", "other") == result


def test_the_session_checks_the_rights(redis: Database) -> None:
    redis("HSET", "k", "f", "old")
    redis.user = "reader"
    with pytest.raises(AccessDeniedError):
        redis.edit("set", redis.item("f")["seen"], value="new", element="f")
    assert redis.elements() == [("f", "old")]


def test_a_pattern_finds_fields_and_members(redis: Database) -> None:
    names = ["apple", "maple", "a*b", "pear"]
    for command, words in [("HSET", "{} 1"), ("SADD", "{}"), ("ZADD", "1 {}")]:
        redis("DEL", "k")
        redis(command, "k", *" ".join(map(words.format, names)).split())
        found = {search: sorted(name for name, _ in redis.elements(search)) for search in ("*ple", r"a\*", "a")}
        assert found == {"*ple": ["apple", "maple"], r"a\*": ["a*b"], "a": ["a*b", "apple"]}
