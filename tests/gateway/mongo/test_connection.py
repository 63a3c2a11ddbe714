"""Connections of a gateway without a cluster, over loopback."""

import asyncio
import struct
from contextlib import asynccontextmanager, suppress

import bson
import pytest
import uvloop

from tests.gateway.mongo.frames import message, section
from zkv.gateway import limits
from zkv.gateway.mongo import frames
from zkv.gateway.mongo.call import Gateway
from zkv.gateway.mongo.connection import Connection
from zkv.gateway.mongo.fail_points import FailPoints
from zkv.gateway.mongo.replica_set import ReplicaSet, Topology
from zkv.gateway.request_metrics import request_metrics

ADDRESS = "db1.example:27017"


@asynccontextmanager
async def serving():
    """A gateway without a cluster; yields it and a function that connects."""
    gateway = Gateway(None, ReplicaSet(None, [ADDRESS]), fail_points=FailPoints())
    loop = asyncio.get_running_loop()
    server = await loop.create_server(lambda: Connection(gateway, ADDRESS), "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    writers = []

    async def connect():
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writers.append(writer)
        return reader, writer

    try:
        yield gateway, connect
    finally:
        for writer in writers:
            writer.close()
        server.close()


async def read_reply(reader):
    """The id of the answered request, the flags and the document."""
    length, _, request, _ = frames.HEADER.unpack(await reader.readexactly(16))
    content = await reader.readexactly(length - 16)
    return request, struct.unpack_from("<I", content)[0], bson.decode(content[5:])


def run(scenario, run_loop=asyncio.run):
    async def timed():
        async with asyncio.timeout(30), serving() as (gateway, connect):
            await scenario(gateway, connect)

    run_loop(timed())


def test_pipelined_commands_are_answered_in_order():
    async def scenario(gateway, connect):
        reader, writer = await connect()
        commands = [{"ping": 1, "$db": "x"}, {"nonsense": 1, "$db": "x"}, {"getLog": "*", "$db": "x"}, {"ping": 1}]
        data = b"".join(message(section(command)) for command in commands)
        for at in range(0, len(data), 7):
            writer.write(data[at : at + 7])
        codes = [(await read_reply(reader))[2].get("code") for _ in commands]
        assert codes == [None, 59, 13, 40571]

    run(scenario)


def test_commands_are_counted_by_name_and_outcome():
    async def scenario(gateway, connect):
        counts = request_metrics("mongo").counts
        before = dict(counts)
        reader, writer = await connect()
        for command in ({"ping": 1, "$db": "x"}, {"nonsense": 1, "$db": "x"}):
            writer.write(message(section(command)))
            await read_reply(reader)
        new = {key for key, count in counts.items() if count > before.get(key, 0)}
        assert new == {("ping", "ok"), ("unknown", "error")}

    run(scenario)


def test_a_broken_frame_closes_its_connection_alone():
    async def scenario(gateway, connect):
        (good, good_writer), (bad, bad_writer) = await connect(), await connect()
        bad_writer.write(b"GET / HTTP/1.1\r\n\r\n")
        assert await bad.read() == b""
        good_writer.write(message(section({"ping": 1, "$db": "x"})))
        assert (await read_reply(good))[2]["ok"] == 1.0

    run(scenario)


def test_connections_above_the_limit_are_closed(monkeypatch):
    monkeypatch.setattr(limits, "CONNECTIONS_MAX", 1)

    async def scenario(gateway, connect):
        reader, writer = await connect()
        writer.write(message(section({"ping": 1, "$db": "x"})))
        await read_reply(reader)
        refused, _ = await connect()
        with suppress(ConnectionResetError):
            assert await refused.read() == b""
        assert gateway.counters.connections == 1

    run(scenario)


def test_a_change_of_the_replica_set_is_sent_at_once_to_a_driver_that_streams():
    async def scenario(gateway, connect):
        reader, writer = await connect()
        writer.write(message(section({"hello": 1, "$db": "admin"})))
        _, _, first = await read_reply(reader)
        assert (first["me"], first["isWritablePrimary"], first["secondary"]) == (ADDRESS, False, True)
        known = {"topologyVersion": first["topologyVersion"], "maxAwaitTimeMS": 20_000}
        writer.write(message(section({"hello": 1, "$db": "admin"} | known), flags=frames.EXHAUST_ALLOWED))
        for election, primary in enumerate([ADDRESS, "db2.example:27017"], 1):
            await asyncio.sleep(0)
            gateway.replica_set.set_topology(Topology((ADDRESS, "db2.example:27017"), primary, election))
            _, flags, news = await read_reply(reader)
            assert flags == frames.MORE_TO_COME
            assert (news["primary"], news["isWritablePrimary"]) == (primary, primary == ADDRESS)

    run(scenario)


def test_the_fail_point_makes_the_named_command_fail():
    async def scenario(gateway, connect):
        reader, writer = await connect()

        async def ask(command):
            writer.write(message(section(command)))
            return (await read_reply(reader))[2]

        failing = {"failCommands": ["ping"], "errorCode": 91}
        mode = {"times": 1}
        await ask({"configureFailPoint": "failCommand", "mode": mode, "data": failing, "$db": "admin"})
        assert (await ask({"buildInfo": 1, "$db": "admin"}))["ok"] == 1.0
        failed = await ask({"ping": 1, "txnNumber": bson.Int64(1), "$db": "admin"})
        assert (failed["code"], failed["errorLabels"]) == (91, ["RetryableWriteError"])
        assert (await ask({"ping": 1, "$db": "admin"}))["ok"] == 1.0

        closing = {"failCommands": ["ping"], "closeConnection": True}
        await ask({"configureFailPoint": "failCommand", "mode": "alwaysOn", "data": closing, "$db": "admin"})
        writer.write(message(section({"ping": 1, "$db": "admin"})))
        with suppress(ConnectionResetError):
            assert await reader.read() == b""

    run(scenario)


@pytest.mark.parametrize("run_loop", [asyncio.run, uvloop.run])
def test_commands_that_have_arrived_run_after_the_connection_is_lost(run_loop):
    async def scenario(gateway, connect):
        reader, writer = await connect()
        data = {"failCommands": ["ping"], "blockConnection": True, "blockTimeMS": 50}
        command = {"configureFailPoint": "failCommand", "mode": {"times": 1}, "data": data, "$db": "admin"}
        writer.write(message(section(command)))
        assert (await read_reply(reader))[2]["ok"]
        writer.write(message(section({"ping": 1, "$db": "x"})) + message(section({"buildInfo": 1, "$db": "x"})))
        writer.close()
        while not gateway.counters.commands.get("buildInfo"):
            await asyncio.sleep(0.01)

    run(scenario, run_loop)
