"""A real cluster of processes for tests, which can kill, pause and restart each of them, and cut their links."""

import atexit
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import BinaryIO, Self

import zkv
from zkv.client import guards
from zkv.client.io import allowed_addresses
from zkv.core.protocol.key_migration import SECURED_DISTANCE
from zkv.core.shardmap.messages import NodeState
from zkv.core.shardmap.partitioner import partition_key
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import InvalidRequest, NoSuchTable, StartError, Timeout, Unavailable
from zkv.local.health import serves, unhealthy_reason
from zkv.local.process_reaper import ProcessReaper
from zkv.net.keys import ADMIN_FILE, NODE_FILE, PROCESS_KEYS, make_key_files
from zkv.server.logs import LEVEL_VARIABLE
from zkv.server.settings import without_settings
from zkv.testing.gateway import Gateway, mongos_uri, replica_set_uri
from zkv.testing.links.network import CLIENTS
from zkv.testing.links.proxy_network import Proxies
from zkv.testing.ports import ClaimedPorts

COORDINATOR = "coordinator"  # the name of the first one; the others have a number appended
CLUSTERS_OF_TESTS: set["Cluster"] = set()  # the running ones that are temporary, or that a test has started


def coordinator_names(count: int) -> list[str]:
    """Return the names of `count` coordinators: "coordinator", "coordinator2", "coordinator3" and so on."""
    return [COORDINATOR, *(f"{COORDINATOR}{number}" for number in range(2, count + 1))]


def is_coordinator(name: str) -> bool:
    """Whether the process with this name is a coordinator."""
    return name.startswith(COORDINATOR)


_GATEWAY = re.compile(r"gateway[1-9][0-9]*")
_READY = re.compile(rb' ready\n|"message": "ready"')  # in the log of a gateway
_SERVE_S = 60.0
_START_S = 60.0
_STOP_S = 15.0
_POLL_S = 0.02
_CLIENT_S = 2.0
_TAIL_LINES = 15


@dataclass(frozen=True, slots=True)
class Place:
    """Settings of one process that differ from the default. "" and None select the default.

    - `listen`: its address. `publish`: the address at which a coordinator broadcasts.
    - `advertise`: the address at which other processes reach it. `advertise_publish`: the same for `publish`.
    - `join`: the address at which a node reaches the coordinator.
    - `within`: a command prefix that ends by executing the process, such as `nsenter ...`.
    - `folder`: its data directory.
    """

    listen: str = ""
    publish: str = ""
    advertise: str = ""
    join: str = ""
    within: tuple[str, ...] = ()
    folder: Path | None = None
    advertise_publish: str = ""


class Cluster:
    """Starts `coordinators`, `nodes` and `gateways` on free ports of 127.0.0.1, and returns when all serve.

    The processes are named "coordinator", "coordinator2", ..., "node1", "node2", ..., and "gateway1", "gateway2", and
    so on. The attribute `names` lists the coordinators and nodes, and `gateways` the gateways. All processes end when
    Python exits or is killed.

    - `data`: the directory for all data directories and logs. By default it is a temporary one, which `stop` deletes.
    - `options`: extra command line arguments, by process name.
    - `places`: other addresses or directories, by process name, also for nodes that are added later.
    - `secure`: accept only clients with keys. The attribute `keys` is then the path of their key file.
    - `links`: pass all connections through a proxy, so that `cut` and `heal` work. That needs Linux, but no root.
    """

    def __init__(
        self,
        nodes: int = 3,
        data: str | Path | None = None,
        *,
        coordinators: int = 1,
        gateways: int = 0,
        options: Mapping[str, list[str]] | None = None,
        places: Mapping[str, Place] | None = None,
        secure: bool = False,
        links: bool = False,
    ) -> None:
        if links and any(one.advertise or one.advertise_publish or one.join for one in (places or {}).values()):
            raise StartError("links=True chooses the addresses of `advertise` and `join`", advice="leave them out")
        self.proxies = Proxies() if links else None
        self._temporary = data is None
        self.data = Path(tempfile.mkdtemp(prefix="zkv-cluster-") if data is None else data).absolute()
        self.data.mkdir(parents=True, exist_ok=True)
        self.keys = self.data / ADMIN_FILE if secure else None
        if self.keys is None:
            PROCESS_KEYS.clear()
        elif not self.keys.exists():
            make_key_files(self.data)
        self.coordinators = coordinator_names(coordinators)
        self.names = [*self.coordinators, *(f"node{number}" for number in range(1, nodes + 1))]
        self._places = dict.fromkeys(self.names, Place()) | dict(places or {})
        given = [self._places[name].publish for name in self.coordinators]
        given += [self._places[name].listen for name in self.names]
        self._claimed = ClaimedPorts(given.count(""), beside=(SECURED_DISTANCE,) if secure else ())
        free = iter(self._claimed.ports)
        addresses = [address or f"127.0.0.1:{next(free)}" for address in given]
        self._publish = dict(zip(self.coordinators, addresses, strict=False))
        self._address = dict(zip(self.names, addresses[len(self.coordinators) :], strict=True))
        self._options = options or {}
        self._added: list[ClaimedPorts] = []  # ports of gateways, and of nodes that were added later
        self._gateways: dict[str, Gateway] = {}
        self._log_starts: dict[str, int] = {}  # where the output of the last start begins in each log
        self._running: dict[str, subprocess.Popen[bytes]] = {}
        self._paused: set[str] = set()
        self._is_new = not any((self.folder_of(name) / "identity.json").exists() for name in self.names)
        self._reaper = ProcessReaper(self.data if self._temporary else None)
        self._owner = guards.current_process()
        if self._temporary or "PYTEST_CURRENT_TEST" in os.environ:
            CLUSTERS_OF_TESTS.add(self)
        atexit.register(self.stop)
        try:
            for name in self.names:
                self._put_behind_proxy(name)
            for name in self.names:
                self._spawn(name)
            self._is_new = False
            for name in self.names:
                self._wait_until_running(name)
            self.wait_until_serving()
            self.start(*(f"gateway{number}" for number in range(1, gateways + 1)))
        except BaseException:
            self.stop()
            raise

    @property
    def address(self) -> str:
        """HOST:PORT of the first coordinator."""
        return self.address_of(COORDINATOR)

    @property
    def publish_address(self) -> str:
        """HOST:PORT at which the first coordinator broadcasts."""
        return self._places[COORDINATOR].advertise_publish or self._publish[COORDINATOR]

    @property
    def gateways(self) -> list[Gateway]:
        """All gateways, also those that do not run now."""
        return [*self._gateways.values()]

    def gateway(self, name: str = "gateway1") -> Gateway:
        """The gateway with this name. It is added and started if the cluster does not have it yet."""
        if name not in self._gateways:
            if not _GATEWAY.fullmatch(name):
                raise StartError(f"there is no gateway {name}", advice='a gateway is named "gateway" and a number')
            self.start(name)
        return self._gateways[name]

    @property
    def redis_url(self) -> str:
        """The Redis address of "gateway1", which is started at the first use."""
        return self.gateway().redis_url

    @property
    def http_url(self) -> str:
        """The HTTP address of "gateway1", which is started at the first use."""
        return self.gateway().http_url

    @property
    def mongo_uri(self) -> str:
        """A MongoDB address with all gateways as a replica set, so that a driver fails over.

        It starts "gateway1" if there is no gateway.
        """
        return replica_set_uri(self.gateways or [self.gateway()])

    @property
    def mongos_uri(self) -> str:
        """A MongoDB address with all gateways as `mongos`, so that a driver uses each of them.

        It starts "gateway1" if there is no gateway.
        """
        return mongos_uri(self.gateways or [self.gateway()])

    def address_of(self, name: str) -> str:
        """Return HOST:PORT at which a coordinator or node listens. With `links`, that is its port of the proxy."""
        return self._address[name] if self.proxies is None else self._places[name].advertise

    def addresses(self) -> list[str]:
        """Return the addresses at which clients reach the coordinators and nodes. Gateways are not included."""
        return [self._places[name].advertise or address for name, address in self._address.items()]

    def folder_of(self, name: str) -> Path:
        """The data directory of the process."""
        return self._places[name].folder or self.data / name

    def client(self, *, timeout_s: float = 5.0) -> zkv.Client:
        """Connect a new client to all coordinators and nodes, with the cluster's keys. The caller closes it."""
        return zkv.connect(*self.addresses(), timeout_s=timeout_s, keys=self.keys)

    def pid(self, name: str) -> int:
        """Return the process id. Raises KeyError if the process was not started, or was killed or terminated."""
        return self._running[name].pid

    def running(self) -> list[str]:
        """The names of all started processes that have not ended, including paused ones."""
        names = [*self.names, *self._gateways]
        return [name for name in names if name in self._running and self._running[name].poll() is None]

    def died(self) -> dict[str, int]:
        """The processes that ended unexpectedly, with their exit statuses. A signal number is negative."""
        ended = {name: process.poll() for name, process in self._running.items()}
        return {name: status for name, status in ended.items() if status is not None}

    def log(self, name: str) -> str:
        """Return all that the process has written to stdout and stderr, over all its starts."""
        return self._log_file(name).read_text(errors="replace")

    def kill(self, name: str) -> None:
        """Send SIGKILL. Returns when the process has ended."""
        process = self._running.pop(name)
        process.kill()
        process.wait()
        self._paused.discard(name)

    def terminate(self, name: str) -> int:
        """Stop the process with SIGTERM, and return its exit status. A paused process is resumed first.

        If it has not ended after 15 s, this kills it and raises Timeout.
        """
        if name in self._paused:
            self.resume(name)  # a paused process does not handle SIGTERM
        process = self._running.pop(name)
        process.terminate()
        try:
            return process.wait(_STOP_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
            raise Timeout(f"{name} did not stop within {_STOP_S:g} s of SIGTERM") from None

    def pause(self, name: str) -> None:
        """Suspend the process with SIGSTOP, until `resume`."""
        os.kill(self.pid(name), signal.SIGSTOP)
        self._paused.add(name)

    def resume(self, name: str) -> None:
        """Let a paused process continue, with SIGCONT."""
        os.kill(self.pid(name), signal.SIGCONT)
        self._paused.discard(name)

    def cut(self, name: str, *others: str, one_way: bool = False) -> None:
        """Cut the links between a process and `others` until `heal`. Without `others`, cut all its links.

        The name "clients" stands for all clients and gateways together. With `one_way`, only what `name` sends is held
        back. Raises InvalidRequest for an unknown name, or if the cluster was started without `links=True`.
        """
        proxies, ends = self._needed_proxies(), [*self.names, CLIENTS]
        if unknown := [one for one in (name, *others) if one not in ends]:
            raise InvalidRequest(f"no link ends at {unknown[0]!r}", advice=f"the ends are {', '.join(ends)}")
        sent = [(name, other) for other in others or ends if other != name]
        proxies.cut(sent if one_way else [*sent, *((other, name) for _, other in sent)])

    def heal(self) -> None:
        """Restore all links. What was sent during a cut then arrives, if its connection is still open."""
        self._needed_proxies().heal()

    def start(self, *names: str) -> None:
        """Start processes that are not running, with their old data directories and ports. Returns when all run.

        Their shards may still lack leaders; `wait_until_serving` waits for that. An unknown node name ("node4") adds a
        node with an empty data directory. It has joined when the call returns. An unknown gateway name ("gateway3")
        adds a gateway. Raises StartError if a process is already running, or ends during its start.
        """
        for name in names:
            if name in self.running():
                raise StartError(f"{name} is running", advice="kill it first")
        added = [name for name in names if name not in self.names and not _GATEWAY.fullmatch(name)]
        for name in added:
            self._add(name)
        for name in names:
            if name not in self.names and name not in self._gateways:
                self._added.append(ClaimedPorts(4))
                self._gateways[name] = Gateway(name, *self._added[-1].ports)
        for name in names:
            self._spawn(name)
        for name in names:
            self._wait_until_running(name)
        if added:
            self._wait_for_map(partial(_has_joined, names=added), _START_S, f"{', '.join(added)} did not join")

    def _add(self, name: str) -> None:
        if not re.fullmatch(r"node[1-9][0-9]*", name):
            raise StartError(f"there is no process {name}", advice='name a new one "node" or "gateway" and a number')
        self.names.append(name)
        place = self._places.setdefault(name, Place())
        if not place.listen:
            claimed = ClaimedPorts(1)
            self._added.append(claimed)
        self._address[name] = place.listen or f"127.0.0.1:{claimed.ports[0]}"
        self._put_behind_proxy(name)

    def forget(self, name: str) -> None:
        """Remove a node from this object, after it left the cluster and ended."""
        if name in self.running():
            raise StartError(f"{name} is running", advice="drain and terminate it first")
        self.names.remove(name)
        del self._address[name]

    def start_to_end(self, name: str) -> int | None:
        """Start a process that is expected to refuse to start. Returns its exit status, or None if it runs."""
        if name in self.running():
            raise StartError(f"{name} is running", advice="kill it first")
        self._spawn(name)
        process = self._running[name]
        self._wait(lambda: process.poll() is not None or self._is_ready(name), _START_S, f"{name} did not start")
        if process.returncode is not None:
            del self._running[name]
        return process.returncode

    def leader_of(self, key: bytes | str, table: str = "default") -> str:
        """The name of the node that reports itself as leader of the key's shard. Waits until clients reach one."""
        with self.client() as client:
            shard = self._shard_of(client, key.encode() if isinstance(key, str) else key, table)
            found: list[str] = []

            def has_leader() -> bool:
                found[:] = self._leaders(client, shard)
                return bool(found)

            self._wait(has_leader, _SERVE_S, f"shard {shard} of {table} has no leader that answers clients")
        return found[0]

    def wait_until_serving(self) -> None:
        """Block until every shard of `default` has a leader and a put succeeds.

        Raises Timeout, with the last lines of all logs.
        """
        self._wait_for_map(serves, _SERVE_S, "the cluster does not serve")

    def wait_until_whole(self, *, within_s: float = 60.0, lag_max: int = 0) -> None:
        """Block until every node is up and every shard has all its replicas.

        The replicas of a shard may differ by at most `lag_max` log entries.
        """
        problem = "the cluster is not healthy"
        self._wait_for_map(lambda client: not unhealthy_reason(client, lag_max=lag_max), within_s, problem)

    def stop(self) -> None:
        """Stop every process, and release the ports. May be called twice. In a forked child, it does nothing.

        With a temporary directory, the processes are killed, and the directory is deleted.
        """
        if self._owner.is_forked_child:
            return
        atexit.unregister(self.stop)
        CLUSTERS_OF_TESTS.discard(self)
        for name in list(self._paused):
            self.resume(name)
        self._end([self._running.pop(name) for name in self._gateways if name in self._running])  # they need the nodes
        self._end([*self._running.values()])
        self._running.clear()
        self._reaper.dismiss()
        if self.proxies is not None:
            self.proxies.close()
        for claimed in (self._claimed, *self._added):
            claimed.release()
        if self._temporary:
            shutil.rmtree(self.data, ignore_errors=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.stop()

    # Processes ------------------------------------------------------------------------------------------------------

    def _end(self, processes: list[subprocess.Popen[bytes]]) -> None:
        for process in processes:
            # Temporary data is not needed any more, so a clean stop with leader transfers is unnecessary.
            process.kill() if self._temporary else process.terminate()
        for process in processes:
            try:
                process.wait(_STOP_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()

    def _spawn(self, name: str) -> None:
        if self in CLUSTERS_OF_TESTS:
            for address in (self.address, *self.addresses()):
                allowed_addresses.allow(address)
        with self._log_file(name).open("ab") as log:
            self._log_starts[name] = log.tell()
            environment = without_settings(os.environ) | {LEVEL_VARIABLE: "info"}
            self._running[name] = self._launch(self.command(name), log, environment, self._reaper.group)

    @staticmethod
    def _launch(command: list[str], log: BinaryIO, variables: Mapping[str, str], group: int) -> subprocess.Popen[bytes]:
        """Start a process in the process group `group`. zkv's own tests replace this by a fork server."""
        return subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=variables, process_group=group
        )

    def command(self, name: str) -> list[str]:
        """The command line of the process, for callers that start it themselves."""
        if name in self._gateways:
            return self._gateway_command(self._gateways[name])
        role = COORDINATOR if name in self.coordinators else "node"
        place = self._places[name]
        arguments = [*place.within, sys.executable, "-m", "zkv", role, "--id", name]
        arguments += ["--data", str(self.folder_of(name)), "--listen", self._address[name]]
        if role == COORDINATOR:
            arguments += ["--publish", self._publish[name], *(["--new-cluster"] if self._is_new else [])]
            if len(self.coordinators) > 1 or place.advertise:
                arguments += ["--group", ",".join(map(self.member, self.coordinators))]
        else:
            arguments += ["--join", place.join or ",".join(map(self.address_of, self.coordinators))]
            arguments += ["--advertise", place.advertise] if place.advertise else []
        arguments += ["--keys", str(self.data / NODE_FILE)] if self.keys is not None else []
        return arguments + self._options.get(name, [])

    def _gateway_command(self, gateway: Gateway) -> list[str]:
        arguments = [*self._places.get(gateway.name, Place()).within, sys.executable, "-m", "zkv", "gateway"]
        arguments += ["--address", ",".join(self.addresses()), "--id", gateway.name, *gateway.listen_options()]
        arguments += ["--keys", str(self.keys)] if self.keys is not None else []
        return arguments + self._options.get(gateway.name, [])

    def member(self, name: str) -> str:
        """Return "NAME=HOST:PORT/PUBLISH_PORT" for a coordinator, as `--group` and `zkv coordinators add` take it."""
        place = self._places[name]
        publish = place.advertise_publish or self._publish[name]
        return f"{name}={place.advertise or self._address[name]}/{publish.rpartition(':')[2]}"

    def _log_file(self, name: str) -> Path:
        return self.data / f"{name}.log"

    def _wait_until_running(self, name: str) -> None:
        process = self._running[name]

        def is_running() -> bool:
            if process.poll() is not None:
                del self._running[name]
                raise StartError(f"{name} ended with exit status {process.returncode}:\n{self._tail(name)}\n")
            return self._is_ready(name)

        self._wait(is_running, _START_S, f"{name} did not start")

    def _is_ready(self, name: str) -> bool:
        """Whether the process has started: a gateway has logged "ready", or another process has its `pid` file."""
        if name in self._gateways:
            return _READY.search(self._log_file(name).read_bytes(), self._log_starts[name]) is not None
        pid_file = self.folder_of(name) / "pid"
        return pid_file.exists() and pid_file.read_text().strip() == str(self._running[name].pid)

    def _wait(self, condition: Callable[[], bool], within_s: float, problem: str) -> None:
        end = time.monotonic() + within_s
        while not condition():
            if time.monotonic() > end:
                logs = "\n".join(f"--- {name}\n{self._tail(name)}" for name in self._log_starts)
                raise Timeout(f"{problem} within {within_s:g} s\n{logs}\n")
            time.sleep(_POLL_S)

    def _wait_for_map(self, condition: Callable[[zkv.Client], bool], within_s: float, problem: str) -> None:
        """Wait until the condition holds for a client. An idle client can keep an old map, so it is replaced often."""

        def holds() -> bool:
            with suppress(Timeout, Unavailable), self.client(timeout_s=_CLIENT_S) as client:
                end_s = time.monotonic() + _CLIENT_S
                while not (is_met := condition(client)) and time.monotonic() < end_s:
                    time.sleep(_POLL_S)
                return is_met
            return False

        self._wait(holds, within_s, problem)

    def _tail(self, name: str) -> str:
        return "\n".join(self.log(name).splitlines()[-_TAIL_LINES:])

    # Links ----------------------------------------------------------------------------------------------------------

    def _put_behind_proxy(self, name: str) -> None:
        if self.proxies is not None:
            forward = partial(self.proxies.forward, name, folder=self.folder_of(name))
            publish = forward(self._publish[name]) if name in self.coordinators else ""
            place = replace(self._places[name], advertise=forward(self._address[name]), advertise_publish=publish)
            self._places[name] = place

    def _needed_proxies(self) -> Proxies:
        if self.proxies is None:
            raise InvalidRequest("this cluster has no proxy for its links", advice="start it as Cluster(links=True)")
        return self.proxies

    # Leaders --------------------------------------------------------------------------------------------------------

    def _shard_of(self, client: zkv.Client, key: bytes, table: str) -> int:
        shard_map = ShardMap(client.shard_map())
        info = shard_map.table(table)
        if info is None:
            raise NoSuchTable(f"there is no table {table!r}")
        shard = shard_map.locate(info.table, partition_key(info.partitioner, key))
        assert shard is not None, "the shards of a table cover all keys"
        return shard.shard

    def _leaders(self, client: zkv.Client, shard: int) -> list[str]:
        """Running nodes that report themselves as leader of the shard, highest term first."""
        active = {name for name in self.running() if name not in self.coordinators and name not in self._paused}
        leaders: list[tuple[int, str]] = []
        for name, statistics in client.status().items():
            shards = statistics.get("shards") if statistics is not None and name in active else None
            replica = shards.get(str(shard)) if isinstance(shards, dict) else None
            if isinstance(replica, dict) and replica["role"] == "leader":
                leaders.append((int(replica["term"]), name))
        return [name for _, name in sorted(leaders, reverse=True)]


def _has_joined(client: zkv.Client, names: list[str]) -> bool:
    up = {node.node for node in client.shard_map().nodes if node.state is NodeState.UP}
    return up >= set(names)
