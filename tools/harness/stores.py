"""The servers of zkv, PostgreSQL, MongoDB and Redis, on loopback ports. The programs of a peer must be on the PATH."""

import os
import shutil
import signal
import subprocess
from contextlib import suppress
from functools import cached_property
from importlib import import_module
from typing import Any, Final

import pymongo
import redis

import zkv
from tools.harness.bench import PEERS, Bench
from zkv.lab.bench.peers.store_process import StoreProcesses
from zkv.testing import Cluster

HOST: Final = "127.0.0.1"
TIMEOUT_S: Final = 120


class Store:
    """The servers of one of the PEERS, or else of zkv, with so many `copies`. Each starts at its first use.

    `size` says how much data the benchmark wants in it.
    """

    def __init__(self, bench: Bench, name: str, size: int = 0, copies: int = 3) -> None:
        self.bench, self.name, self.is_zkv = bench, name, name not in PEERS
        self.size, self._copies = size, copies

    @property
    def address(self) -> str:
        """Where the store's own client connects."""
        if self.is_zkv:
            return self.cluster.address
        return str(getattr(self, {"postgres": "postgres_url", "mongodb": "mongo_uri", "redis": "redis_url"}[self.name]))

    @cached_property
    def cluster(self) -> Cluster:
        """A coordinator and the nodes, with default settings."""
        return self.bench.cluster(self._copies)

    @cached_property
    def client(self) -> zkv.Client:
        """The Python client of `cluster`."""
        return self.bench.client(self.cluster, TIMEOUT_S)

    @cached_property
    def mongo_uri(self) -> str:
        """The address of zkv's gateway, or of a replica set."""
        return self.cluster.mongo_uri if self.is_zkv else _replica_set(self.bench, self._copies)

    @cached_property
    def mongo(self) -> Any:
        """A client of pymongo at `mongo_uri`, whose writes wait for a majority."""
        return self.bench.enter(pymongo.MongoClient[Any](self.mongo_uri, w="majority"))

    @cached_property
    def redis_url(self) -> str:
        """The address of zkv's gateway, or of one Redis that flushes each write."""
        if self.is_zkv:
            return self.cluster.redis_url
        return redis_server(self.bench, "--appendonly", "yes", "--appendfsync", "always")

    @cached_property
    def postgres_url(self) -> str:
        """The address of a primary with two standbys. A commit waits until one standby has flushed it."""
        return _with_standbys(self.bench)

    @cached_property
    def postgres(self) -> Any:
        """A connection of psycopg to `postgres_url`, with autocommit."""
        return self.bench.enter(import_module("psycopg").connect(self.postgres_url, autocommit=True))


def redis_server(bench: Bench, *options: str) -> str:
    """Start a Redis, and return its URL."""
    servers = bench.enter(StoreProcesses("redis", 1))
    port = str(servers.ports[0])
    servers.start(["redis-server", "--bind", HOST, "--port", port, "--dir", str(servers.folder), *options])

    def answers() -> bool:
        with suppress(redis.ConnectionError), redis.Redis(HOST, port) as client:
            return bool(client.ping())
        return False

    servers.wait(answers)
    return f"redis://{HOST}:{port}"


def _replica_set(bench: Bench, copies: int) -> str:
    def ask(port: int, command: str, value: object = 1) -> dict[str, Any]:
        """Run a command on one server, as soon as that listens."""
        with pymongo.MongoClient[Any](HOST, port, directConnection=True) as client:
            return client.admin.command(command, value)

    servers = bench.enter(StoreProcesses("mongodb", copies))
    first, members, roles = servers.ports[0], [], ["PRIMARY"] + ["SECONDARY"] * (copies - 1)
    for place, port in enumerate(servers.ports):
        (directory := servers.folder / str(port)).mkdir()
        command = f"mongod --bind_ip {HOST} --port {port} --replSet rs --nounixsocket --dbpath"
        servers.start([*command.split(), str(directory)])
        members.append({"_id": place, "host": f"{HOST}:{port}", "priority": int(port == first)})
    for port in servers.ports:
        ask(port, "ping")
    ask(first, "replSetInitiate", {"_id": "rs", "members": members})
    servers.wait(lambda: [one["stateStr"] for one in ask(first, "replSetGetStatus")["members"]] == roles)
    return f"mongodb://{HOST}:{first}/?replicaSet=rs"


def _with_standbys(bench: Bench) -> str:
    servers = bench.enter(StoreProcesses("postgres", 3))
    first, *others = servers.ports
    url = f"postgresql://bench@{HOST}:{first}/postgres"
    user = "nobody" if os.getuid() == 0 else None  # PostgreSQL refuses to run as root
    if user:
        shutil.chown(servers.folder, user)

    def serve(creation: str, port: int, *options: str) -> None:
        subprocess.run(creation.split(), cwd=servers.folder, user=user, stdout=subprocess.DEVNULL, check=True)
        command = f"postgres -h {HOST} -p {port} -c unix_socket_directories= -D".split()
        process = servers.start([*command, str(servers.folder / str(port)), *options], user=user)
        bench.stack.callback(process.wait)
        bench.stack.callback(process.send_signal, signal.SIGQUIT)  # a killed server would leave its shared memory

    def query(text: str) -> str:
        return subprocess.run(["psql", url, "-c", text], capture_output=True, text=True, check=False).stdout

    serve(f"initdb -D {first} -U bench -A trust -E UTF8 --no-sync", first, "-c", "synchronous_standby_names=ANY 1 (*)")
    servers.wait(lambda: bool(query("SELECT 1")))
    for port in others:
        serve(f"pg_basebackup -d {url} -D {port} -R -c fast --no-sync", port)
    servers.wait(lambda: query("TABLE pg_stat_replication").count("quorum") == len(others))
    return url
