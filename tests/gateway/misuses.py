"""Clients that exceed a limit of a gateway, or whose request never ends. Each returns when the gateway has ended it."""

import http.client
import json
import socket
import struct
import uuid
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from itertools import repeat

import bson
import pymongo
import pytest
import redis
from bson.raw_bson import RawBSONDocument

from tests.documents.shapes import polygon, star
from tests.gateway.redis.repeated_fields import stream_with_shared_field
from zkv.documents.limits import ICU_CHARACTERS_MAX
from zkv.documents.store.layout.bson_codec import enclosed
from zkv.gateway.redis.protocol.limits import SCRIPT_WALL_S_MAX
from zkv.testing.gateway import Gateway

MB = 1_000_000
_STUCK_S = 1.0  # a gateway that takes or gives no byte for this long has stopped the connection
_REPLY_S = SCRIPT_WALL_S_MAX + 30  # scripts have a low priority, so on a busy machine they run until that limit

Misuse = Callable[["Misuser"], None]
MISUSES: dict[str, Misuse] = {}


def misuse(run: Misuse) -> Misuse:
    MISUSES[run.__name__] = run
    return run


class Misuser(ExitStack):
    """Connections to one gateway. They stay open until the block ends. `divisor` has divided the gateway's budgets."""

    def __init__(self, gateway: Gateway, divisor: int) -> None:
        super().__init__()
        self.gateway = gateway
        self._divisor = divisor
        self.redis = self.enter_context(redis.Redis(port=gateway.redis_port, socket_timeout=_REPLY_S))
        self.mongo = self.enter_context(pymongo.MongoClient(gateway.mongo_uri, socketTimeoutMS=_REPLY_S * 1_000)).test

    def part(self, full: int) -> int:
        """The count or size that is to this gateway's budgets what `full` is to the usual ones."""
        return full // self._divisor

    def send(self, port: int, parts: Iterable[bytes]) -> socket.socket:
        """Send on a new connection until the gateway takes no more. Reads nothing."""
        link = self.enter_context(socket.create_connection(("127.0.0.1", port), timeout=_STUCK_S))
        with suppress(TimeoutError, ConnectionError):
            for part in parts:
                link.sendall(part)
        return link

    def ask(self, port: int, request: bytes, *, connections: int = 1) -> None:
        """Send on each connection, and wait for the first byte of each reply."""
        for link in [self.send(port, [request]) for _ in range(connections)]:
            link.settimeout(_REPLY_S)
            with suppress(ConnectionError):
                link.recv(1)

    def drain(self, port: int, parts: Iterable[bytes], last: bytes) -> None:
        """Send everything, and then read until the replies end with `last`."""
        link, received = self.send(port, parts), b""
        link.settimeout(_REPLY_S)
        with suppress(ConnectionError):
            while not received.endswith(last) and (part := link.recv(MB)):
                received = received[-100:] + part


def command(*words: bytes | str | int) -> bytes:
    parts = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%b\r\n" % (len(part), part) for part in parts)


def message(document: dict) -> bytes:
    body = bson.encode(document | {"$db": "test"})
    return struct.pack("<iiiiIB", 21 + len(body), 1, 0, 2013, 0, 0) + body


def request(method: str, path: str, body: bytes = b"") -> bytes:
    return f"{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body


def _after(first: bytes, part: bytes, count: int) -> Iterator[bytes]:
    yield first
    yield from repeat(part, count)


# Redis ---------------------------------------------------------------------------------------------------------------


@misuse
def redis_long_pipeline(m: Misuser) -> None:
    m.drain(m.gateway.redis_port, [command("PING") * m.part(200_000), command("ECHO", "last")], b"last\r\n")


@misuse
def redis_endless_pipeline_without_reading(m: Misuser) -> None:
    m.send(m.gateway.redis_port, repeat(command("ECHO", b"x" * 100) * 8_000, m.part(1_500)))


@misuse
def redis_unread_large_values(m: Misuser) -> None:
    m.redis.set("large", b"x" * MB)
    m.ask(m.gateway.redis_port, command("GET", "large") * m.part(1_000), connections=20)


@misuse
def redis_command_of_empty_arguments(m: Misuser) -> None:
    m.send(m.gateway.redis_port, _after(b"*100000000\r\n", b"$0\r\n\r\n" * 100_000, m.part(1_000)))


@misuse
def redis_unfinished_commands_of_many_connections(m: Misuser) -> None:
    for _ in range(m.part(250)):
        m.send(m.gateway.redis_port, [command("MSET", *[b"x" * MB] * 6)[:-10]])


@misuse
def redis_endless_transaction(m: Misuser) -> None:
    m.send(m.gateway.redis_port, _after(command("MULTI"), command("SET", "k", b"x" * MB), m.part(1_500)))


@misuse
def redis_endless_subscriptions(m: Misuser) -> None:
    names = ([b"%d %d %b" % (one, other, b"x" * 1_000) for other in range(1_000)] for one in range(m.part(1_200)))
    m.send(m.gateway.redis_port, (command("SUBSCRIBE", *some) for some in names))


@misuse
def redis_subscribers_that_do_not_read(m: Misuser) -> None:
    m.ask(m.gateway.redis_port, command("SUBSCRIBE", "news"), connections=50)
    for _ in range(m.part(400)):
        m.redis.publish("news", b"x" * 200_000)


@misuse
def redis_huge_replies(m: Misuser) -> None:
    m.redis.set("large", b"x" * MB)
    m.redis.sadd("members", b"x" * 1_000)
    m.ask(m.gateway.redis_port, command("SRANDMEMBER", "members", -(2**31)))
    m.ask(m.gateway.redis_port, command("MGET", *["large"] * m.part(2_000)))
    m.ask(m.gateway.redis_port, command("SETRANGE", "large", 2**29 - 2, "x"))


def _large_keys(m: Misuser, count: int) -> list[str]:
    keys = [f"large{number}" for number in range(count)]
    for key in keys:
        m.redis.set(key, b"x" * MB)
    return keys


@misuse
def redis_large_reads_of_many_connections(m: Misuser) -> None:
    gets = b"".join(command("GET", key) for key in _large_keys(m, m.part(50)))
    m.ask(m.gateway.redis_port, gets * 4, connections=200)


@misuse
def redis_large_executions_of_many_connections(m: Misuser) -> None:
    m.ask(m.gateway.redis_port, command("MGET", *_large_keys(m, m.part(50))), connections=30)


@misuse
def redis_long_replies_of_many_connections(m: Misuser) -> None:
    m.redis.set("middle", b"x" * 10_000)
    m.ask(m.gateway.redis_port, command("MGET", *["middle"] * m.part(6_000)), connections=24)


@misuse
def redis_large_transactions_of_many_connections(m: Misuser) -> None:
    for one in range(12):
        growing = b"".join(command("SETRANGE", f"grown{one}-{other}", MB - 1, "x") for other in range(m.part(120)))
        m.send(m.gateway.redis_port, [command("MULTI") + growing + command("EXEC")])
    m.drain(m.gateway.redis_port, [command("MULTI") + growing + command("EXEC") + command("ECHO", "last")], b"last\r\n")


@misuse
def redis_costly_commands(m: Misuser) -> None:
    m.redis.mset({"a" * 200: 1, "ab": "ab" * 20_000, "ba": "ba" * 20_000})
    m.ask(m.gateway.redis_port, command("KEYS", "a*" * 30 + "b"))
    m.ask(m.gateway.redis_port, command("LCS", "ab", "ba"))


@misuse
def redis_restore_of_shared_fields(m: Misuser) -> None:
    with pytest.raises(redis.ResponseError, match="the value"):
        m.redis.restore("stream", 0, stream_with_shared_field(200_000, 500_000))


@misuse
def redis_endless_scripts(m: Misuser) -> None:
    m.ask(m.gateway.redis_port, command("EVAL", "while 1 do pcall(function() while 1 do end end) end", 0))
    m.ask(m.gateway.redis_port, command("EVAL", "return string.find(('a'):rep(99), ('a*'):rep(30) .. 'b')", 0))


@misuse
def redis_scripts_with_endless_commands(m: Misuser) -> None:
    m.redis.set("large", b"x" * MB)
    m.ask(m.gateway.redis_port, command("EVAL", "while 1 do redis.call('get', KEYS[1]) end", 1, "k"))
    m.ask(
        m.gateway.redis_port, command("EVAL", "local t = {} for i = 1, 1e9 do t[i] = redis.call('get', 'large') end", 0)
    )


@misuse
def redis_scripts_that_fill_memory(m: Misuser) -> None:
    for script in (
        "local t = {} for i = 1, 1e9 do t[i] = ('x'):rep(1e6) .. i end",
        "local t = {} for i = 1, 40 do t = {t, t} end return t",
        "local s = ('x'):rep(5e5) for i = 1, 1e9 do redis.call('set', 'k' .. i, s .. i) end",
    ):
        m.ask(m.gateway.redis_port, command("EVAL", script, 0))


# MongoDB -------------------------------------------------------------------------------------------------------------

_NUMBERS = {"$range": [0, 100_000]}
_ENDLESS = {
    "$reduce": {
        "input": _NUMBERS,
        "initialValue": 0,
        "in": {"$reduce": {"input": _NUMBERS, "initialValue": 0, "in": {"$add": ["$$value", 1]}}},
    }
}


def _pipeline(m: Misuser, *stages: dict) -> bytes:
    time_ms = max(m.part(4_000), 1_000)  # a gateway that never pauses must stall for longer than the test allows
    return message({"aggregate": "one", "pipeline": stages, "cursor": {}, "maxTimeMS": time_ms})


def _with_one_document(m: Misuser) -> None:
    m.mongo.one.replace_one({"_id": 1}, {"text": "a" * 100_000}, upsert=True)


@misuse
def mongodb_endless_expressions(m: Misuser) -> None:
    _with_one_document(m)
    m.ask(m.gateway.mongo_port, _pipeline(m, {"$project": {"a": _ENDLESS}}), connections=20)
    m.ask(m.gateway.mongo_port, message({"find": "one", "filter": {"$expr": _ENDLESS}, "maxTimeMS": 2_000}))


@misuse
def mongodb_values_that_fill_memory(m: Misuser) -> None:
    _with_one_document(m)
    growing = {"$map": {"input": _NUMBERS, "in": _NUMBERS}}
    m.ask(m.gateway.mongo_port, _pipeline(m, {"$project": {"a": growing}}), connections=20)
    unwinding = [{"$set": {"a": _NUMBERS, "b": _NUMBERS}}, {"$unwind": "$a"}, {"$unwind": "$b"}]
    m.ask(m.gateway.mongo_port, _pipeline(m, *unwinding, {"$sort": {"b": -1}}))


@misuse
def mongodb_costly_patterns(m: Misuser) -> None:
    _with_one_document(m)
    for pattern in (r"(a+)+\d", r"^(a|aa)*\1\d", r"a*a*a*a*\d", r"(?=a*$)\d"):
        m.ask(m.gateway.mongo_port, message({"find": "one", "filter": {"text": {"$regex": pattern}}, "maxTimeMS": 999}))


@misuse
def mongodb_long_patterns(m: Misuser) -> None:
    _with_one_document(m)
    for _ in range(3):
        pattern = "|".join([uuid.uuid4().hex[:6] for _ in range(4_500)])  # a new one, which is in no cache
        query = {"find": "one", "filter": {"text": {"$regex": pattern, "$options": "i"}}, "maxTimeMS": 999}
        m.ask(m.gateway.mongo_port, message(query), connections=4)


@misuse
def mongodb_large_polygons(m: Misuser) -> None:
    for vertices, refusal in ((60_000, "EDGE_PAIRS_MAX"), (120_000, "SHAPE_VERTICES_MAX")):
        within = {"$geoWithin": {"$geometry": polygon(star(vertices))}}
        with pytest.raises(pymongo.errors.OperationFailure, match=refusal):
            m.mongo.aggregate([{"$documents": [{"at": [0, 0]}]}, {"$match": {"at": within}}])


@misuse
def mongodb_letter_with_many_accents(m: Misuser) -> None:
    text = "a" + "\u0301" * 100_000 + "\u0323" * 100_000  # the normal form has them in the other order
    found = m.mongo.aggregate([{"$documents": [{"text": text}]}, {"$match": {"text": "b"}}], collation={"locale": "en"})
    assert list(found) == []


@misuse
def mongodb_pipeline_that_decoding_changes(m: Misuser) -> None:
    """With the BSON type undefined, the gateway must decode all values once more, in Python."""
    stages = [{"$documents": [{"undefined": None, "many": {"$literal": [0] * 200_000}}]}, {"$count": "n"}]
    sent = message({"aggregate": 1, "pipeline": stages, "cursor": {}})
    m.ask(m.gateway.mongo_port, sent.replace(b"\x0aundefined\0", b"\x06undefined\0"))


@misuse
def mongodb_text_with_many_numbers(m: Misuser) -> None:
    stages = [{"$documents": [{"text": "a1" * 4 * MB}]}, {"$match": {"text": "b"}}]
    collation = {"locale": "en", "numericOrdering": True}
    query = {"aggregate": 1, "pipeline": stages, "cursor": {}, "collation": collation, "maxTimeMS": 1_000}
    m.ask(m.gateway.mongo_port, message(query))


@misuse
def mongodb_costly_texts_for_icu(m: Misuser) -> None:
    """Those just below the limit, and far above it."""

    def matches(text: str) -> list[object]:
        stages = [{"$documents": [{"text": text}]}, {"$match": {"text": "b"}}]
        return list(m.mongo.aggregate(stages, collation={"locale": "pl", "strength": 5, "normalization": True}))

    pytest.importorskip("icu")
    assert matches("a" * ICU_CHARACTERS_MAX) == []
    assert matches("a" + "\u0f73" * 990) == []
    for text in ("a" + "\u0301" * 100_000 + "\u0323" * 100_000, "\ufdfa" * ICU_CHARACTERS_MAX):
        with pytest.raises(pymongo.errors.OperationFailure, match="ICU_CHARACTERS_MAX"):
            matches(text)


def _many_values(size: int) -> RawBSONDocument:
    """So many bytes of a type that `bson` decodes slowly: regular expressions."""
    value = b"\x0b\0" + b"a" * 12 + b"\0\0"
    return RawBSONDocument(enclosed(b"\x04many\0" + enclosed(value * (size // len(value)))))


@misuse
def mongodb_largest_command(m: Misuser) -> None:
    m.ask(m.gateway.mongo_port, message({"ping": 1, "comment": _many_values(16 * MB)}))


@misuse
def mongodb_large_statement(m: Misuser) -> None:
    assert m.mongo.absent.delete_one(_many_values(8 * MB)).deleted_count == 0


@misuse
def mongodb_temporary_files(m: Misuser) -> None:
    """A sort and a group that write and read their files, and whose open cursors are then killed."""
    documents = [{"$documents": [{"n": {"$range": [0, 600]}, "text": "x" * 100_000}]}, {"$unwind": "$n"}]
    for stage in ({"$sort": {"n": -1}}, {"$group": {"_id": "$n", "text": {"$first": "$text"}}}):
        with m.mongo.aggregate([*documents, stage], batchSize=1) as cursor:
            assert len(cursor.next()["text"]) == 100_000


@misuse
def mongodb_unread_large_documents(m: Misuser) -> None:
    m.mongo.large.replace_one({"_id": 1}, {"text": "a" * 900_000}, upsert=True)
    m.ask(m.gateway.mongo_port, message({"find": "large"}) * m.part(1_000), connections=20)


@misuse
def mongodb_open_cursors(m: Misuser) -> None:
    for number in range(20):
        m.mongo.sorted.replace_one({"_id": number}, {"n": number, "text": "a" * m.part(500_000)}, upsert=True)
    for _ in range(150):
        with suppress(pymongo.errors.OperationFailure):
            m.mongo.command("find", "sorted", sort={"n": -1}, batchSize=1)


@misuse
def mongodb_unfinished_commands_of_many_connections(m: Misuser) -> None:
    header = struct.pack("<iiii", m.part(47 * MB), 1, 0, 2013)
    for _ in range(40):
        m.send(m.gateway.mongo_port, _after(header, bytes(MB), m.part(40)))


@misuse
def mongodb_long_pipeline(m: Misuser) -> None:
    m.drain(m.gateway.mongo_port, [message({"ping": 1}) * 30_000, message({"last": 1})[:8] + bytes(8)], b"never")


# HTTP ----------------------------------------------------------------------------------------------------------------

_LARGE = "/v1/tables/default/keys/large"


@misuse
def http_unread_large_values(m: Misuser) -> None:
    m.ask(m.gateway.http_port, request("PUT", _LARGE, bytes(MB)))
    m.ask(m.gateway.http_port, request("GET", _LARGE) * m.part(1_000), connections=20)


@misuse
def http_huge_batches(m: Misuser) -> None:
    m.ask(m.gateway.http_port, request("PUT", _LARGE, b"x" * MB))
    body = json.dumps({"operations": [{"op": "get", "key": "large"}] * 1_000}).encode()
    m.ask(m.gateway.http_port, request("POST", "/v1/batch", body), connections=20)


@misuse
def http_deep_documents_in_the_console(m: Misuser) -> None:
    text = '{"a":' + "[" * 300 + "0," * 900_000 + "0" + "]" * 300 + "}"
    body = json.dumps({"action": "set", "name": "", "seen": "", "value": text})
    path = "/v1/console/item?kind=documents&source=test.one"
    links = [m.enter_context(closing(http.client.HTTPConnection("127.0.0.1", m.gateway.http_port))) for _ in range(6)]
    for link in links:
        link.request("POST", path, body, {"Content-Type": "application/json"})
    for link in links:
        assert "more than 100 levels" in link.getresponse().read().decode()


@misuse
def http_endless_trailers(m: Misuser) -> None:
    head = b"PUT /v1/tables/default/keys/k HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n"
    m.send(m.gateway.http_port, _after(head, b"A: %b\r\n" % (b"x" * 1_000) * 1_000, m.part(1_500)))


@misuse
def http_unfinished_bodies_of_many_connections(m: Misuser) -> None:
    for _ in range(m.part(200)):
        m.send(m.gateway.http_port, [request("POST", "/v1/batch", bytes(7 * MB))[:-10]])


@misuse
def http_long_pipeline(m: Misuser) -> None:
    m.drain(m.gateway.http_port, [request("GET", "/nothing") * 30_000, b"last\r\n\r\n"], b"never")


# All protocols -------------------------------------------------------------------------------------------------------


@misuse
def all_protocols_at_once(m: Misuser) -> None:
    """Open cursors keep their memory while the others begin."""
    mongodb_open_cursors(m)
    others = (
        mongodb_unfinished_commands_of_many_connections,
        mongodb_values_that_fill_memory,
        redis_large_executions_of_many_connections,
        http_huge_batches,
    )
    with ThreadPoolExecutor(len(others)) as pool:
        for running in [pool.submit(one, m) for one in others]:
            with suppress(redis.ConnectionError, pymongo.errors.AutoReconnect):  # its large write was evicted
                running.result()
