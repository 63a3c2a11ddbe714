"""Plays cases of the MongoDB scenarios with changed values and bytes. Each command must get a reply."""

import random
import struct
from collections.abc import Mapping
from contextlib import closing, suppress
from typing import Any

import bson
from bson import Binary, Code, DatetimeMS, DBRef, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp
from bson.raw_bson import RawBSONDocument

from tests.differential.mongo_servers import Document
from tests.differential.notation import parse
from tests.fuzz.gateways.links import Fault, FuzzLink, send_and_close
from tests.fuzz.gateways.mutations import Trees, damaged
from tests.scenarios import recorded
from tests.scenarios.documents_script import VERBS
from zkv.documents.errors import DocumentError
from zkv.documents.store.layout.exact_bson import encode_exactly
from zkv.documents.values.order import Verbatim

_HEADER = struct.Struct("<iiii")  # length, id, id of the request, operation
_OP_MSG, _OP_QUERY, _OP_COMPRESSED = 2013, 2004, 2012
_INTERNAL_ERROR = 1
_SESSION, _OTHER = ({"id": Binary(bytes([number]) * 16, 4)} for number in (1, 2))
_EDGES = (
    *("$", "$$", "$a", "$a.b", "$a.0", "$_id", "$$ROOT", "$$REMOVE", "$$NOW", "$$this", "a.$", "a.$[]", "a.$[x]"),
    *("%Y-%m-%d", "%z%", "+25:00", "Europe/Berlin", "../../x", "year", "millisecond", "(a+)+$", "(?<a", "x{99999}"),
    *map(Decimal128, ("0", "-0", "1.5", "NaN", "sNaN", "Infinity", "9E+6144", "-9E+6144", "1E-6176", "9" * 34)),
    *map(DatetimeMS, (0, -1, 2**63 - 1, -(2**63), 253_402_300_800_000, -62_135_596_800_001)),
    *(Int64(0), Int64(1), Int64(-1), MinKey(), MaxKey(), ObjectId(bytes(12)), Timestamp(0, 0), Timestamp(2**32 - 1, 1)),
    *(
        Regex("a", "i"),
        Regex("("),
        Regex("^"),
        Binary(b""),
        Binary(b"\xff" * 9, 2),
        Binary(bytes(16), 4),
        Binary(b"a", 9),
    ),
    *(Code("x"), Code("x", {"a": 1}), DBRef("c", 1), {"$literal": 1}, {"": 1}, {"a.b": 1}, [1] * 1_500, [[1, 2], [3]]),
    *(Verbatim("$a", 14, b"\3\0\0\0$a\0"), Verbatim(None, 6, b""), Verbatim(Regex("a"), 11, b"a\0sm\0")),
    *(Verbatim(None, 12, b"\2\0\0\0c\0" + bytes(12)), {"$id": 1, "$ref": "c"}, {"$ref": "c", "$id": [], "$db": None}),
)
_FURTHER = [
    {"saslStart": 1, "mechanism": "SCRAM-SHA-256", "payload": b"n,,n=ada,r=abcdefgh", "$db": "admin"},
    {"saslContinue": 1, "conversationId": 1, "payload": b"c=biws,r=abcdefgh,p=AAAA", "$db": "admin"},
    {"hello": 1, "saslSupportedMechs": "admin.ada", "client": {"application": {"name": "a"}}, "compression": ["zlib"]},
    {"hello": 1, "speculativeAuthenticate": {"saslStart": 1, "mechanism": "SCRAM-SHA-256", "payload": b"n,,n=a,r=b"}},
    {"aggregate": "c", "pipeline": [{"$changeStream": {"fullDocument": "updateLookup"}}, {"$match": {}}], "cursor": {}},
    {"aggregate": 1, "pipeline": [{"$changeStream": {"resumeAfter": {"_data": "82AB"}}}], "cursor": {}},
    {"find": "c", "readConcern": {"level": "majority"}, "$readPreference": {"mode": "primary"}, "comment": "a"},
    {"insert": "c", "documents": [{}], "writeConcern": {"w": "majority", "j": True}, "lsid": _SESSION},
]


class _Recorder:
    """Keeps the commands that a verb of the scenarios sends."""

    def __init__(self) -> None:
        self.commands: list[Document] = []

    def ask(self, command: Document) -> Document:
        self.commands.append(command)
        return {}

    read_all = ask


def _commands(case: list[recorded.Step]) -> list[Document]:
    recorder, names = _Recorder(), {"SESSION": _SESSION, "OTHER": _OTHER}
    names |= {step.marks["save"][0]: Int64(1) for step in case if "save" in step.marks}
    for step in case:
        verb, _, rest = step.command.partition(" ")
        if verb in VERBS:
            VERBS[verb](recorder, *parse(f"{rest},", names))
        else:
            recorder.ask(parse(step.command, names))
    return recorder.commands


class MongoRequests:
    """`sent` gets the bytes of a round."""

    def __init__(self, port: int, sent: list[bytes]) -> None:
        self._port, self._sent = port, sent
        cases = [case for path in recorded.paths("documents") for case in recorded.read(path).cases]
        self._cases = [*map(_commands, cases), _FURTHER]
        self._trees = Trees([command for case in self._cases for command in case], _EDGES)
        self._cursor = 0

    def round(self, rng: random.Random) -> None:
        """Raises Fault."""
        case, share = rng.choice(self._cases), rng.choice((0.3, 0.9))
        with closing(FuzzLink(self._port, self._sent)) as link:
            session = {"id": Binary(rng.randbytes(16), 4)}
            for given in case:
                command = given | {"$db": given.get("$db", "test")}
                command |= {"lsid": session} if given.get("lsid") == _SESSION else {}
                command |= {"getMore": self._cursor} if "getMore" in given else {}
                for _ in range(4 if rng.random() < share else 0):
                    self._ask(link, self._trees.changed(rng, _variant(rng, command)))
                self._ask(link, command)
            self._ask(link, {"killAllSessions": [], "$db": "admin"})
            self._ask(link, {"dropDatabase": 1, "$db": "test"} if rng.random() < 0.05 else {"drop": "c", "$db": "test"})
        for _ in range(20):
            frame, other = (_frame(rng, rng.choice(case)) for _ in range(2))
            send_and_close(self._port, damaged(rng, frame, other, keeps_size=rng.random() < 0.7), self._sent)

    def _ask(self, link: FuzzLink, command: Document) -> None:
        command.pop("maxAwaitTimeMS", None)
        if "getMore" in command or not isinstance(command.get("maxTimeMS"), str | list | dict):
            command["maxTimeMS"] = 1 if "getMore" in command else 3_000  # it can ask for endless work
        try:
            body = encode_exactly(command)
        except DocumentError, RecursionError:
            return
        try:
            link.send(_message(_OP_MSG, bytes(5) + body))
            length = _HEADER.unpack(link.read(_HEADER.size))[0]
            reply = RawBSONDocument(link.read(length - _HEADER.size)[5:])
        except OSError as error:
            raise Fault(f"a command has no reply: {error!r}") from None
        with suppress(bson.InvalidBSON):  # the values of a cursor can be beyond those of Python
            self._check(reply)

    def _check(self, reply: Mapping[str, Any]) -> None:
        for error in (reply, *reply.get("writeErrors", ())):
            if error.get("code") == _INTERNAL_ERROR:
                raise Fault(f"an internal error: {error['errmsg']}")
        if "cursor" in reply and reply["cursor"]["id"]:
            self._cursor = reply["cursor"]["id"]


def _variant(rng: random.Random, command: Document) -> Document:
    """Sometimes another command with the same filter, or the explanation of the command."""
    kind, database = rng.random(), {"$db": command["$db"]}
    if "find" in command and kind < 0.2:
        name, query = command["find"], {"query": command.get("filter", {})}
        return ({"count": name} if kind < 0.1 else {"distinct": name, "key": "a"}) | query | database
    return {"explain": command, "verbosity": "queryPlanner"} | database if kind > 0.95 else command


def _message(operation: int, content: bytes) -> bytes:
    return _HEADER.pack(_HEADER.size + len(content), 1, 0, operation) + content


def _frame(rng: random.Random, command: Document) -> bytes:
    """The command in one of the forms of the protocol."""
    command, kind = {"$db": "test"} | command, rng.random()
    command["$db"] = command.pop("$db")
    if kind < 0.1:
        return _message(_OP_QUERY, bytes(4) + b"admin.$cmd\0" + struct.pack("<ii", 0, -1) + bson.encode(command))
    name = next((name for name in ("documents", "updates", "deletes") if isinstance(command.get(name), list)), "")
    sequence = b""
    if name and kind < 0.6 and all(isinstance(one, dict) for one in command[name]):
        content = name.encode() + b"\0" + b"".join(map(bson.encode, command.pop(name)))
        sequence = b"\1" + struct.pack("<i", 4 + len(content)) + content
    flags = struct.pack("<I", rng.choice((0, 0, 0, 0, 1, 2, 2**16)))
    return _message(_OP_COMPRESSED if kind > 0.97 else _OP_MSG, flags + b"\0" + bson.encode(command) + sequence)
