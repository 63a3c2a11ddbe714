"""Starts a real Redis or MongoDB server on loopback, by default with its data in a temporary directory."""

import os
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pymongo
from pymongo.errors import OperationFailure

from zkv.testing.ports import ClaimedPorts

VARIABLES = {"redis-server": "ZKV_REDIS_SERVER", "mongod": "ZKV_MONGOD", "mongos": "ZKV_MONGOS"}
_START_S = 60


def find(name: str) -> str | None:
    """The program that its environment variable names, or the one on PATH."""
    return shutil.which(os.environ.get(VARIABLES[name], name))


def missing(name: str) -> str:
    """The message for a program that was not found."""
    return f"needs {name} on PATH or in {VARIABLES[name]}"


@contextmanager
def redis_server() -> Iterator[int]:
    """Yield the port of an empty Redis server."""
    with _running("redis-server", "--bind", "127.0.0.1", "--save", "", "--dir") as port:
        yield port


@contextmanager
def mongod(data: Path | None = None, cache_gb: float = 0.25, name: str = "rs0", role: str = "") -> Iterator[int]:
    """Yield the port of a replica set with one member. It is empty, unless `data` is from an earlier run."""
    options = ["--bind_ip", "127.0.0.1", "--nounixsocket", "--replSet", name, "--wiredTigerCacheSizeGB", str(cache_gb)]
    options += [role] if role else []
    with _running("mongod", *options, "--setParameter", "enableTestCommands=1", "--dbpath", data=data) as port:
        client: pymongo.MongoClient[dict[str, object]]
        with pymongo.MongoClient("127.0.0.1", port, directConnection=True) as client:
            members = [{"_id": 0, "host": f"127.0.0.1:{port}"}]
            if client.local.list_collection_names(filter={"name": "oplog.rs"}):  # the member had another port
                wait_until(lambda: _is_reconfigured(client, members), "mongod has read its configuration")
            else:
                client.admin.command("replSetInitiate", {"_id": name, "members": members})
            wait_until(lambda: client.admin.command("hello")["isWritablePrimary"], "mongod is the primary")
        yield port


@contextmanager
def mongos() -> Iterator[int]:
    """Yield the port of a mongos with the empty shards "first" and "second"."""
    with ExitStack() as stack:
        config = stack.enter_context(mongod(name="settings", role="--configsvr"))
        options = ["--bind_ip", "127.0.0.1", "--nounixsocket", "--configdb", f"settings/127.0.0.1:{config}"]
        port = stack.enter_context(_running("mongos", *options, "--unixSocketPrefix"))
        client = stack.enter_context(pymongo.MongoClient[dict[str, object]]("127.0.0.1", port))
        for name in ("first", "second"):
            shard = stack.enter_context(mongod(name=name, role="--shardsvr"))
            client.admin.command("addShard", f"{name}/127.0.0.1:{shard}")
        yield port


def _is_reconfigured(client: pymongo.MongoClient[dict[str, object]], members: object) -> bool:
    try:
        client.admin.command("replSetReconfig", {"_id": "rs0", "version": 1, "members": members}, force=True)
    except OperationFailure:
        return False
    return True


@contextmanager
def _running(name: str, *options: str, data: Path | None = None) -> Iterator[int]:
    """Run a server. Its last option takes the data directory."""
    program = find(name)
    if program is None:
        raise FileNotFoundError(missing(name))
    with tempfile.TemporaryDirectory(prefix=f"zkv-{name}-") as directory, ClaimedPorts(1) as reserved:
        (port,) = reserved.ports
        command = [program, "--port", str(port), *options, str(data or directory)]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as server:
            try:
                wait_until(lambda: server.poll() is not None or _listens(port), f"{name} listens")
                assert server.poll() is None, f"{name} has ended with status {server.returncode}"
                yield port
            finally:
                server.kill()


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def wait_until(holds: Callable[[], object], what: str) -> None:
    """Return when the condition holds. Raises TimeoutError."""
    deadline = time.monotonic() + _START_S
    while not holds():
        if time.monotonic() > deadline:
            raise TimeoutError(f"not true after {_START_S} s: {what}")
        time.sleep(0.01)
