"""The requests that a pipeline costs in each state of its connection."""

import asyncio

import pytest

from tests.gateway.access.policies import access_of, rules_of
from tests.gateway.redis.memory_rows import MemoryRows
from tests.gateway.redis.shortcut_client import ShortcutClient
from tests.gateway.redis.transport import Transport
from zkv.core.access.rules import Right
from zkv.errors import Conflict, Unavailable
from zkv.gateway import limits as gateway_limits
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.model.rows import metadata_key
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.server.service import RedisServer
from zkv.gateway.redis.server.topology.modes import ByShardMode

POLICY = rules_of(reader=(Right.READ, "redis-0"), writer=(Right.WRITE, "redis-0"), other=(Right.WRITE, "redis-1"))
PIPELINES = {
    "SET": [f"SET k{number} v" for number in range(200)],
    "SET EX": [f"SET k{number} v EX 600" for number in range(200)],
    "GET": [f"GET k{number}" for number in range(200)],
    "HSET": [f"HSET h{number} f v" for number in range(200)],
    "EVAL": ["EVAL \"redis.call('INCR', KEYS[1])\" 1 n"] * 16,
}
# The requests of the shortcut, and the commits of executions; for GET, their loads.
USUAL = {"SET": (1, 0), "SET EX": (1, 0), "GET": (1, 0), "HSET": (0, 2), "EVAL": (0, 1)}
EXECUTED = {"SET": (0, 2), "SET EX": (0, 2), "GET": (0, 2)}
STATES = {
    "PING": {},
    "CLIENT REPLY OFF": {},
    "CLIENT REPLY SKIP|PING": {},
    "CLIENT REPLY OFF|CLIENT REPLY ON": {},
    "HELLO 3": {},
    "SELECT 5": {},
    "CLIENT SETNAME loader|CLIENT SETINFO LIB-NAME x|CLIENT NO-EVICT ON|CLIENT NO-TOUCH ON": {},
    "WATCH w": {},
    "MULTI|SET a 1|EXEC": {},
    "MULTI|DISCARD": {},
    "SUBSCRIBE news|UNSUBSCRIBE": {},
    "HELLO 3|SUBSCRIBE news": {"EVAL": (0, 16)},  # the messages of a script follow its own reply
    "AUTH writer writerwriter": {},
    "AUTH reader readerreader": dict.fromkeys(("SET", "SET EX", "HSET", "EVAL"), (0, 0)),
    "AUTH other otherother": dict.fromkeys(USUAL, (0, 0)),
    "HELLO 3|CLIENT TRACKING ON": EXECUTED,
    "HELLO 3|CLIENT TRACKING ON OPTIN": EXECUTED,
    "HELLO 3|CLIENT TRACKING ON BCAST": EXECUTED,
    "HELLO 3|CLIENT TRACKING ON|CLIENT TRACKING OFF": {},
    "HELLO 3|CLIENT TRACKING ON|CLIENT REPLY OFF|RESET": {},
}


@pytest.fixture(autouse=True)
def _without_limits_of_time(monkeypatch):
    for module, name in ((limits, "PIPELINE_SCRIPTS_S"), (limits, "SHARED_SCRIPT_S"), (gateway_limits, "TIME_SLICE_S")):
        monkeypatch.setattr(module, name, 1_000)


class Gateway:
    def __init__(self, error=None, access=None):
        self.rows, self.client = MemoryRows(), ShortcutClient(error)
        self.server = RedisServer(self.rows, 6379, Channels(), client=self.client, access=access)

    def connect(self, *mode):
        """Return a function that sends commands, and returns all that was written since its last call."""
        connection, transport = self.server.connection(*mode), Transport()
        connection.connection_made(transport)

        async def send(*commands):
            connection.data_received("".join(f"{command}\r\n" for command in commands).encode())
            while connection.is_busy:
                await asyncio.sleep(0)
            written, transport.written = transport.written, b""
            return written

        return send

    async def costs(self, send):
        found = {}
        for name, commands in PIPELINES.items():
            self.client.requests.clear()
            self.rows.commits = self.rows.loads = 0
            await send(*commands)
            found[name] = len(self.client.requests), self.rows.loads if name == "GET" else self.rows.commits
        return found


@pytest.mark.parametrize("state", STATES)
def test_pipeline_shares_its_requests(state):
    async def run():
        gateway = Gateway(access=access_of(POLICY) if "AUTH" in state else None)
        send = gateway.connect()
        assert b"\n-" not in b"\n" + await send(*state.split("|"))
        return await gateway.costs(send)

    assert asyncio.run(run()) == USUAL | STATES[state]


@pytest.mark.parametrize(
    "state", ["MONITOR", "SUBSCRIBE news", "MULTI", "WATCH k1", "HELLO 3|CLIENT TRACKING ON|GET k1"]
)
def test_state_of_another_connection_costs_nothing(state):
    async def run():
        gateway = Gateway()
        await gateway.connect()(*state.split("|"))
        return await gateway.costs(gateway.connect())

    assert asyncio.run(run()) == USUAL


def conflict_at_b(request):
    return Conflict("locked") if repr(metadata_key(b"b")) in repr(request.items) else None


@pytest.mark.parametrize("error", [None, Unavailable("no leader"), Conflict("locked"), conflict_at_b])
def test_silent_commands_get_no_reply_and_a_monitor_sees_each_once(error):
    commands = ["SET a 1", "SET b 2", "LPUSH l x", "INCR l", "PING", "CLIENT ID", "GET a", "GET b"]

    async def run():
        gateway = Gateway(error)
        gateway.client.starts = (b"", b"2000/")  # between `b` and `a`
        monitor, send = gateway.connect(), gateway.connect(ByShardMode())
        assert await send("CLIENT REPLY OFF") == b""
        await monitor("MONITOR")
        assert await send(*commands) == b""
        lines = (await monitor()).decode().splitlines()
        assert [line.partition("] ")[2].replace('"', "") for line in lines] == commands
        assert await send("CLIENT REPLY ON", "LLEN l") == b"+OK\r\n:1\r\n"

    asyncio.run(run())


@pytest.mark.parametrize(("name", "reply"), [("SET", b"+OK\r\n"), ("HSET", b":1\r\n")])
def test_skip_drops_one_reply_of_a_pipeline(name, reply):
    async def run():
        gateway = Gateway()
        assert await gateway.connect()("CLIENT REPLY SKIP", *PIPELINES[name]) == reply * 199
        assert len(gateway.client.requests) + gateway.rows.commits == sum(USUAL[name]) + 1

    asyncio.run(run())


@pytest.mark.parametrize("name", ["SET", "HSET"])
def test_monitor_sees_the_begun_writes_of_a_closed_connection(name):
    async def run():
        gateway = Gateway()
        monitor, connection, commit = gateway.connect(), gateway.server.connection(), gateway.rows.commit

        async def commit_and_close(*arguments):
            await commit(*arguments)
            connection.disconnect()
            await asyncio.Event().wait()

        gateway.rows.commit = commit_and_close
        gateway.client.before = lambda _: asyncio.get_running_loop().call_soon(connection.disconnect)
        await monitor("MONITOR")
        connection.connection_made(Transport())
        connection.data_received("\r\n".join([*PIPELINES[name][:3], "CLIENT ID", ""]).encode())
        while connection.is_busy:
            await asyncio.sleep(0)
        assert len(gateway.client.requests) + gateway.rows.commits == 1
        return (await monitor()).decode().splitlines()

    assert [line.partition("] ")[2].replace('"', "") for line in asyncio.run(run())] == PIPELINES[name][:3]
