"""Gateways in the status of a real cluster: after a failure, an orderly stop and a replacement."""

import asyncio
import json
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import pytest

import zkv
from zkv.cli.main import run
from zkv.client.runners import run_async
from zkv.errors import StartError
from zkv.gateway.access.access import Access
from zkv.gateway.service import Listener
from zkv.gateway.status_reports import Reporter, gateway_name
from zkv.monitoring import gateways
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1) as running:
        yield running


class Gateways:
    """The reporters of several gateways. All have the same port."""

    def __init__(self, client: zkv.AsyncClient, cluster: int) -> None:
        self.client, self.cluster = client, cluster

    async def start(self, name: str) -> Reporter:
        reporter = Reporter(self.client, self.cluster, name, {"http": [Listener(name, 7480)]}, Access())
        reporter.start()
        await self.until(lambda states: states.get(name) is True)
        return reporter

    async def fail(self, name: str) -> None:
        """Write the row that a gateway has left a minute ago."""
        report = json.dumps({"name": name, "version": "0.3.0", "addresses": {"http": [f"{name}:7480"]}})
        key = gateways.key_of(self.cluster, name)
        await self.client.put(key, report, table=gateways.TABLE, ttl_s=gateways.KEPT_S - 60)

    async def states(self) -> dict[str, bool]:
        found = await run_async(self.client.ask, gateways.read_gateways(self.cluster))
        return {one.report.name: one.is_up for one in found}

    async def until(self, holds: Callable[[dict[str, bool]], bool]) -> None:
        async with asyncio.timeout(60):
            while not holds(await self.states()):
                pass


def with_gateways(cluster: Cluster, steps: Callable[[Gateways], Awaitable[None]]) -> None:
    async def main() -> None:
        async with await zkv.connect_async(cluster.address, timeout_s=30) as client:
            await steps(Gateways(client, (await client.shard_map()).cluster))

    asyncio.run(main())


def test_failed_gateway_is_down_until_it_is_replaced_or_forgotten(
    cluster: Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    async def steps(some: Gateways) -> None:
        await (await some.start("a")).stop()
        assert await some.states() == {}
        await some.fail("b")
        await some.fail("c")
        await some.client.put(gateways.key_of(some.cluster, "junk"), b"\xff", table=gateways.TABLE, ttl_s=600)
        absurd = json.dumps({"name": "absurd", "version": "", "addresses": {}, "uptime_s": 10**400})
        await some.client.put(gateways.key_of(some.cluster, "absurd"), absurd, table=gateways.TABLE, ttl_s=600)
        restarted = await some.start("a")
        assert not restarted._may_replace
        await restarted.stop()
        assert await some.states() == {"b": False, "c": False}
        new = await some.start("d")
        await some.until(lambda states: states == {"b": False, "d": True})
        assert await asyncio.to_thread(run, ["gateways", "forget", "d", "--address", cluster.address]) == 1
        await new.stop()
        assert await Gateways(some.client, some.cluster + 1).states() == {}  # as after a restore into another cluster

    with_gateways(cluster, steps)
    address = ["--address", cluster.address]
    assert run(["health", *address]) == 1
    assert capsys.readouterr().out.startswith("gateway b is down; its last report came ")
    assert run(["status", *address]) == 0
    assert "gateways     0 up, 1 down\n" in capsys.readouterr().out
    assert [run(["gateways", "forget", "b", *address]) for _ in range(2)] == [0, 1]
    assert run(["health", *address]) == 0


def test_reports_neither_prevent_a_restore_nor_return_with_it(cluster: Cluster, tmp_path: Path) -> None:
    file, address = str(tmp_path / "settings.zkv"), ["--address", cluster.address]
    with cluster.client(timeout_s=30) as client:
        client.create_table(gateways.TABLE, "range", delimiter=b"/", if_not_exists=True)
        old, running = [gateways.key_of(client.shard_map().cluster, name) for name in ("old", "running")]
        client.mput({old: b"", running: b"", b"setting": b"1"}, table=gateways.TABLE)
        assert run(["backup", file, "--table", gateways.TABLE, *address]) == 0
        assert run(["restore", file, *address]) == 1
        client.mdelete([old, b"setting"], table=gateways.TABLE)
        assert run(["restore", file, *address]) == 0
        assert [client.get(key, table=gateways.TABLE) for key in (old, running, b"setting")] == [None, b"", b"1"]


def test_a_failed_gateway_stays_known_when_a_restore_replaces_its_table(cluster: Cluster, tmp_path: Path) -> None:
    file, address = str(tmp_path / "settings.zkv"), ["--address", cluster.address]
    with cluster.client(timeout_s=30) as client:
        client.create_table(gateways.TABLE, "range", delimiter=b"/", if_not_exists=True)
        assert run(["backup", file, "--table", gateways.TABLE, *address]) == 0
        report = json.dumps({"name": "failed", "version": zkv.__version__, "addresses": {}})
        key = gateways.key_of(client.shard_map().cluster, "failed")
        client.put(key, report, table=gateways.TABLE, ttl_s=gateways.KEPT_S - 600)
    assert run(["restore", file, "--replace", *address]) == 0
    assert run(["gateways", "forget", "failed", *address]) == 0  # only a gateway that is known and down


def test_name_differs_between_machines(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("socket.gethostname", lambda: "pod-7")
    names = [gateway_name(None, {"redis": [Listener(host, 6379)]}) for host in ("0.0.0.0", "localhost", "10.0.0.1")]
    assert names == ["pod-7:6379", "pod-7:6379", "10.0.0.1:6379"]
    with pytest.raises(StartError, match="cannot name a gateway"):
        gateway_name("a/b", {"redis": [Listener("*", 6379)]})
