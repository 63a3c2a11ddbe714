"""The login of a client: where it logs in, what its requests carry, and what follows a refusal."""

import random

import msgspec
import pytest

from zkv.core.access.failed_logins import FAILURES_MAX, FORGIVEN_S
from zkv.core.access.rules import AccessPolicy, AccessRules, User
from zkv.core.access.scram import make_verifier
from zkv.core.client.admin import access_rules, shard_map
from zkv.core.client.router import Router
from zkv.core.client.users.login import PAUSE_MS
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.access_messages import Login, LoginReply, UserRequest
from zkv.core.protocol.client_access import ClientAccess
from zkv.core.protocol.connection_string import Credentials
from zkv.core.protocol.coordinator_group import NodeAddresses, NotLeader
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.shardmap.messages import MapSnapshot
from zkv.errors import AccessDeniedError

POLICY = AccessPolicy(1, b"random", (User("ann", (), make_verifier("secret", b"salt", 4_096)),), had_users=True)
TOKEN = AccessRules(POLICY).token("ann")
MAP = MapSnapshot(1, 1, 9, (), (), (), (), ())
LEADER, OTHER, NODE = "c1:1", "c2:1", "n1:1"


class Cluster:
    """A coordinator that leads, another one, and a node. All but `OTHER` accept logins."""

    def __init__(self, *addresses: str, password: str = "secret") -> None:
        self.now_ms = 1_000
        self.leader = LEADER
        self.access = ClientAccess(random.Random(1), lambda: self.now_ms / 1_000)
        self.access.adopt(POLICY)
        self.logins: list[str] = []  # the address of each message of a login
        self.requests: list[UserRequest] = []
        self.router = Router(
            addresses,
            direct=True,
            rng=random.Random(2),
            wall_ms=0,
            now_ms=self.now_ms,
            credentials=Credentials("ann", password),
        )
        for address in addresses:
            self.router.connected(address, self.now_ms)
        self.router.submit(shard_map(), "map", self.now_ms + 60_000, self.now_ms)

    def run(self, ms: int) -> list[object]:
        """The results of all requests that end within this time."""
        finished: list[object] = []
        for _ in range(0, ms, 5):
            self.now_ms += 5
            assert self.router.user is not None
            for address, message in self.router.take_messages(self.now_ms):
                for reply in self.replies(address, self.router.user.wrap(message)):
                    self.router.receive(address, reply, self.now_ms)  # type: ignore[arg-type]  # to a client
            self.router.tick(self.now_ms)
            finished += [result for _, result in self.router.finished()]
        return finished

    def replies(self, address: str, message: Message) -> list[Message]:
        match message:
            case m.Hello():
                role = "node" if address == NODE else "coordinator"
                return [m.Welcome(message.id, PROTOCOL_VERSION, 9, address, role, 1)]
            case Login():
                self.logins.append(address)
                if address == OTHER or (address == LEADER and not self.leader):
                    return [NotLeader(message.id, self.leader)]
                return [self.access.login(address.encode(), message)]
            case UserRequest(token=b""):
                return self.access.refusals(b"", message)
            case UserRequest(request=m.MapRequest()):
                self.requests.append(message)
                return self.access.refusals(b"", message) or [m.MapAnswer(message.request.id, MAP)]
        return []  # the request waits


def test_a_client_logs_in_once_with_the_leader_before_it_reads_the_map() -> None:
    cluster = Cluster(OTHER, LEADER)
    assert cluster.run(5_000) == [MAP]
    assert cluster.logins == [OTHER, LEADER, LEADER]
    assert [request.token for request in cluster.requests] == [TOKEN]


def test_without_a_leading_coordinator_a_node_accepts_the_login() -> None:
    cluster = Cluster(LEADER, NODE)
    cluster.leader = ""
    assert cluster.run(500) == [MAP]
    assert cluster.logins == [LEADER, NODE, NODE]


def test_after_its_login_a_client_asks_a_named_node_for_the_map_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(LEADER)
    replies = cluster.replies

    def without_leader(address: str, message: Message) -> list[Message]:
        if address == LEADER and isinstance(message, UserRequest):
            return [NotLeader(0, ""), NodeAddresses((NODE,))]
        return replies(address, message)

    monkeypatch.setattr(cluster, "replies", without_leader)
    assert cluster.run(50) == []
    cluster.router.connected(NODE, cluster.now_ms)
    assert cluster.run(10) == [MAP]


def test_a_refused_login_ends_all_requests_at_once() -> None:
    cluster = Cluster(LEADER, password="wrong")
    (error,) = cluster.run(100)
    assert isinstance(error, AccessDeniedError)
    assert error.what == "the login of ann is refused: the user is unknown or the password is wrong"
    assert cluster.run(5 * PAUSE_MS) == []
    assert len(cluster.logins) == 2, "an idle client does not try again"
    cluster.router.submit(shard_map(), "map", cluster.now_ms + 60_000, cluster.now_ms)
    assert len(cluster.run(100)) == 1


def test_a_client_logs_in_again_when_its_token_has_ended() -> None:
    cluster = Cluster(LEADER)
    cluster.run(2 * PAUSE_MS)
    cluster.access.adopt(msgspec.structs.replace(POLICY, version=2, secret=b"other"))
    for _ in range(10):
        cluster.router.receive(LEADER, LoginReply(0, b"", error="the login has ended"), cluster.now_ms)
    cluster.router.submit(access_rules(), "rules", cluster.now_ms + 60_000, cluster.now_ms)
    cluster.run(2 * PAUSE_MS)
    assert len(cluster.logins) == 4
    assert cluster.router.user is not None
    assert cluster.router.user.token == cluster.access.rules.token("ann") != TOKEN


def test_requests_after_a_refused_login_name_that_refusal() -> None:
    cluster = Cluster(LEADER)
    cluster.run(2 * PAUSE_MS)
    changed = User("ann", (), make_verifier("changed", b"salt", 4_096))
    cluster.access.adopt(msgspec.structs.replace(POLICY, version=2, users=(changed,)))
    cluster.router.receive(LEADER, LoginReply(0, b"", error="the login has ended"), cluster.now_ms)
    for _ in range(3):
        cluster.router.submit(access_rules(), "rules", cluster.now_ms + 100, cluster.now_ms)
        errors = cluster.run(200)
    assert [str(error).partition(":")[0] for error in errors] == ["the login of ann is refused"]


@pytest.mark.parametrize("reply", [LoginReply(2**62 + 1, b"r=x,s=c2FsdA==,i=1"), LoginReply(2**62 + 1, b"nonsense")])
def test_an_invalid_challenge_is_refused(reply: LoginReply) -> None:
    cluster = Cluster(LEADER)
    cluster.router.take_messages(cluster.now_ms)
    cluster.router.receive(LEADER, reply, cluster.now_ms)
    ((_, error),) = cluster.router.finished()
    assert isinstance(error, AccessDeniedError)


def test_passwords_cannot_be_guessed_quickly() -> None:
    cluster = Cluster(LEADER, password="wrong")
    errors: list[object] = []
    for _ in range(100):
        errors += cluster.run(PAUSE_MS)
        cluster.router.submit(shard_map(), "map", cluster.now_ms + 60_000, cluster.now_ms)
    refused = [error for error in errors if "too many failed logins from this address: try again" in str(error)]
    assert FAILURES_MAX <= len(errors) - len(refused) <= FAILURES_MAX + len(errors) * PAUSE_MS / 1_000 / FORGIVEN_S + 1
