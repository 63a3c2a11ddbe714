"""A skeleton and a solution of the course's two programs. Each server is an object with a method for each route."""

import bisect
import hashlib
import json
import socket
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

BORDERS = ["d", "h", "m", "r", "user5"]
DONE = 200, {}
MISSING = 404, {"error": "no such key"}


def call(port: int, path: str, body: dict | None = None) -> tuple[int, dict]:
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("POST" if body else "GET", path, body and json.dumps(body))
        response = connection.getresponse()
        return response.status, json.load(response)


class _Handler(BaseHTTPRequestHandler):
    """A route returns a status with JSON, or raw parts of a reply. None becomes an error page, as in Flask."""

    def do_GET(self) -> None:
        route, *arguments = self.path[1:].replace("?key=", "/").split("/")
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        reply = getattr(self.server.program, route)(*arguments, **body)
        if reply is None:
            self.send_error(500)
            return
        if isinstance(reply, tuple):
            reply = [f"HTTP/1.0 {reply[0]} -\r\n\r\n{json.dumps(reply[1])}"]
        with suppress(ConnectionError):
            for part in reply:
                self.wfile.write(part.encode())

    def do_POST(self) -> None:
        self.do_GET()

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def serving(program) -> Iterator[int]:
    """Serve the program's routes at a free port of loopback, and yield that port."""
    stopped = threading.Event()

    def serve() -> None:
        while not stopped.is_set():
            server.handle_request()

    with ThreadingHTTPServer(("127.0.0.1", 0), _Handler) as server:
        server.program, program.port = program, server.server_port
        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield program.port
        finally:
            stopped.set()
            socket.create_connection(server.server_address).close()
            thread.join()


def unwritten(*_: object, **__: object) -> None:
    """A route that the student has still to write."""


class Skeleton:
    __init__ = get = put = assign_shard = transfer_shard = status = register_node = remove_node = balance = unwritten


class Node:
    def __init__(self, coordinator: int) -> None:
        self.coordinator, self.shards = coordinator, {}

    def shard_of(self, key):
        return bisect.bisect(BORDERS, key)

    def owner_of(self, key):
        return call(self.coordinator, "/status")[1]["owners"][str(self.shard_of(key))]

    def forward(self, key, path, body=None):
        return call(self.owner_of(key), path, body)

    def status(self, key=""):
        counts = {shard: len(rows) for shard, rows in self.shards.items()}
        return 200, {"shards": counts, "shard_id": self.shard_of(key)}

    def get(self, key):
        if (rows := self.shards.get(self.shard_of(key))) is None:
            return self.forward(key, f"/get/{key}")
        return (200, {"value": rows[key]}) if key in rows else MISSING

    def put(self, key, value):
        if (rows := self.shards.get(self.shard_of(key))) is None:
            return self.forward(key, "/put", {"key": key, "value": value})
        rows[key] = value
        return DONE

    def assign_shard(self, shard_id, rows):
        self.shards.setdefault(shard_id, {}).update(rows)
        return DONE

    def transfer_shard(self, shard_id, node_port):
        reply = call(node_port, "/assign_shard", {"shard_id": shard_id, "rows": self.shards[shard_id]})
        if reply == DONE:
            del self.shards[shard_id]
        return reply


class Coordinator:
    def __init__(self) -> None:
        self.nodes, self.owners = set(), {}

    def status(self):
        return 200, {"num_shards": len(BORDERS) + 1, "nodes": sorted(self.nodes), "owners": self.owners}

    def register_node(self, node_port):
        self.nodes.add(node_port)
        return DONE

    def remove_node(self, node_port):
        self.nodes.discard(node_port)
        return self.balance()

    def balance(self):
        for shard in range(len(BORDERS) + 1):
            load, owner = Counter(self.owners.values()), self.owners.get(shard)
            target = min(self.nodes, key=load.__getitem__)
            if owner is None:
                call(target, "/assign_shard", {"shard_id": shard, "rows": {}})
            elif owner not in self.nodes or load[owner] > load[target] + 1:
                call(owner, "/transfer_shard", {"shard_id": shard, "node_port": target})
            else:
                continue
            self.owners[shard] = target
        return DONE


def digest(text: str) -> bytes:
    return hashlib.sha256(text.encode()).digest()


class RingNode:
    def __init__(self) -> None:
        self.members, self.rows = set(), {}

    def owner_of(self, key):
        points = sorted((digest(f"{port}/{number}"), port) for port in self.members for number in range(8))
        return points[bisect.bisect(points, (digest(key),)) % len(points)][1]

    def status(self):
        return DONE

    def get(self, key):
        return call(self.owner_of(key), f"/get_local/{key}")

    def get_local(self, key):
        return (200, {"value": self.rows[key]}) if key in self.rows else MISSING

    def put(self, key, value):
        return call(self.owner_of(key), "/put_local", {"key": key, "value": value})

    def put_local(self, key, value):
        self.rows[key] = value
        return DONE

    def join(self, node):
        self.members.add(int(node.removeprefix("node:")))
        return self.move_rows()

    def leave(self, node):
        self.members.remove(int(node.removeprefix("node:")))
        return self.move_rows()

    def move_rows(self):
        for key, value in list(self.rows.items()):
            if self.owner_of(key) != self.port and self.put(key, value) == DONE:
                del self.rows[key]
        return DONE
