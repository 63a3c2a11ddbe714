"""Gateways with users that share rows in memory."""

import asyncio
from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any

import bson
from bson import Binary
from msgspec.structs import replace

from tests.documents.store.memory import MemoryStore
from tests.gateway.access.policies import access_of, login_of, rules_of
from zkv.client.io.read_cache import NO_CACHE
from zkv.core.access.rules import AccessPolicy, AccessRules, Grant, Right, Role, User
from zkv.core.client.request import AdminRequest
from zkv.core.coordinator.admin.users import changed_policy
from zkv.core.protocol.access_messages import PolicyChange
from zkv.core.shardmap.messages import ClusterSettings
from zkv.documents.store.layout.bson_codec import encode
from zkv.gateway.mongo.call import Gateway, Peer
from zkv.gateway.mongo.dispatch import reply_to
from zkv.gateway.mongo.fail_points import FailPoints
from zkv.gateway.mongo.frames import HEADER, OP_MSG, OPTIONS, parse_request
from zkv.gateway.mongo.replica_set import ReplicaSet

Document = dict[str, Any]

GRANTS = {
    "none": [],
    "reader": [(Right.READ, "documents.shop.people")],
    "writer": [(Right.WRITE, "documents.shop.people")],
    "other": [(Right.ADMIN, "documents.crm.*")],
    "browser": [(Right.READ, "documents.shop.*")],
    "database": [(Right.WRITE, "documents.shop.*")],
    "owner": [(Right.ADMIN, "documents.shop.*")],
    "table": [(Right.ADMIN, "documents")],
    "guest": [(Right.READ, "*")],
    "admin": [(Right.ADMIN, "*")],
}
SESSION = {"id": Binary(bytes(range(16)), 4)}
_VERIFIER = rules_of(one=(Right.READ, "*")).policy.users[0].verifier


def frame(command: Mapping[str, Any] | bytes, *sequences: tuple[str, list[Document]]) -> bytes:
    """A message with this body, and with documents beside it."""
    sections = b"\0" + (command if isinstance(command, bytes) else bson.encode(command))
    for name, documents in sequences:
        content = name.encode() + b"\0" + b"".join(map(bson.encode, documents))
        sections += b"\1" + (len(content) + 4).to_bytes(4, "little") + content
    return HEADER.pack(HEADER.size + 4 + len(sections), 1, 0, OP_MSG) + bytes(4) + sections


class Secured:
    """Two gateways. The user "" has not logged in."""

    _cache = NO_CACHE
    is_mongos = False

    def __init__(self) -> None:
        self.memory = MemoryStore()
        self.seen = self.memory.seen
        self.loop = asyncio.new_event_loop()
        self._users = {name: User(name, (name,), _VERIFIER) for name in GRANTS}
        self._grants = dict(GRANTS)
        self._version = 0
        self._locks: dict[tuple[str, bytes], asyncio.Lock] = {}
        self.access = access_of(self._rules())
        self.gateways = [
            Gateway(self, ReplicaSet(self, ["a:1"]), access=self.access, fail_points=FailPoints(), seen=self.seen)
            for _ in range(2)
        ]

    async def ask(self, request: Any, **_: object) -> Any:
        """Answer a request of a gateway."""
        await asyncio.sleep(0)
        message = request.command if isinstance(request, AdminRequest) else None
        if isinstance(message, PolicyChange):
            self._version += 1
            policy = changed_policy(self.access.rules.policy, message)
            return self.access.use(AccessRules(replace(policy, version=self._version)))
        return self.memory.ask(request)

    async def access_rules(self) -> AccessRules:
        return self.access.rules

    async def create_table(self, *arguments: Any, **options: Any) -> None:
        """The table of the locks needs no creation."""

    def lock(self, name: bytes, *, table: str) -> asyncio.Lock:
        return self._locks.setdefault((table, name), asyncio.Lock())

    async def shard_map(self) -> Any:
        return SimpleNamespace(nodes=(), tables=(), shards=(), tuning=ClusterSettings())

    def grant(self, user: str, *grants: tuple[Right, str]) -> None:
        """Replace the grants of a user."""
        self._grants[user] = list(grants)
        self.access.use(self._rules())

    def create_again(self, user: str) -> None:
        """Replace a user by one with the same name and grants."""
        self._users[user] = User(user, (user,), _VERIFIER._replace(stored_key=b"%32d" % self._version))
        self.access.use(self._rules())

    async def send(self, user: str, message: bytes, gateway: int = 0) -> Document:
        """The reply to a frame."""
        return bson.decode(await self.reply_bytes(user, message, gateway), OPTIONS)

    async def reply_bytes(self, user: str, message: bytes, gateway: int) -> bytes:
        peer = Peer(1, "a:1", "client:1", login=login_of(user, self.access.rules) if user else None)
        peer.is_mongos = self.is_mongos
        reply = await reply_to(self.gateways[gateway], peer, parse_request(message))
        return encode(reply)

    def run(self, user: str, command: Mapping[str, Any], *, gateway: int = 0) -> Document:
        """The reply to a command. The default database is `shop`."""
        message = frame({**command, "$db": command.get("$db", "shop")})
        return self.loop.run_until_complete(self.send(user, message, gateway))

    def ok(self, user: str, command: Mapping[str, Any], *, gateway: int = 0) -> Document:
        """The reply to a command that must succeed."""
        reply = self.run(user, command, gateway=gateway)
        assert reply["ok"], reply
        assert "writeErrors" not in reply, reply
        return reply

    def insert(self, namespace: str, *documents: Document) -> None:
        database, _, collection = namespace.partition(".")
        self.ok("admin", {"insert": collection, "documents": documents, "$db": database})

    def documents(self, namespace: str) -> list[Document]:
        database, _, collection = namespace.partition(".")
        return self.ok("admin", {"find": collection, "$db": database})["cursor"]["firstBatch"]

    def _rules(self) -> AccessRules:
        self._version += 1
        roles = [Role(name, tuple(Grant(*one) for one in grants)) for name, grants in self._grants.items()]
        return AccessRules(AccessPolicy(self._version, b"secret", tuple(self._users.values()), tuple(roles), True))
