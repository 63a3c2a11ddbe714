"""The calling thread sends the requests of documents and transactions itself, and each takes effect once."""

from collections.abc import Iterator
from itertools import count

import pytest

import zkv
from tests.client.fake_server import open_lane
from tests.client.interrupts import is_interrupted
from zkv.client import runners
from zkv.core.client.changefeeds.follower import Follower
from zkv.core.client.router import Router
from zkv.core.client.shortcut import UNUSUAL, Handover, Shortcut
from zkv.core.client.steps import Together, result_of
from zkv.core.client.transactions.reservation import Reservation
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.interpreted]


@pytest.fixture(scope="module")
def node() -> Iterator[Cluster]:
    with Cluster(nodes=1) as cluster, cluster.client(timeout_s=30) as client:
        client.create_table("rows", "range")
        yield cluster


@pytest.fixture
def client(node: Cluster, long_attempts: None) -> Iterator[zkv.Client]:
    with node.client(timeout_s=30) as client:
        client.mput({"a": "0", "b": "0"}, table="rows")
        open_lane(client, "a", "rows")
        yield client


@pytest.fixture
def routed(client: zkv.Client, monkeypatch: pytest.MonkeyPatch) -> list[object]:
    """The requests that the router must send. A call with a reply also reaches it if the map has changed."""
    requests, submit = [], Router.submit

    def recording(router: Router, request: object, *arguments: object) -> None:
        if not isinstance(request, Handover) or request.frame is None:
            requests.append(request)
        submit(router, request, *arguments)

    monkeypatch.setattr(Router, "submit", recording)
    return requests


def add_to_both(txn: zkv.Transaction) -> None:
    for key, value in txn.scan(table="rows"):
        txn.put(key, str(int(value) + 1), table="rows")


def read_both(client: zkv.Client) -> list[bytes]:
    return runners.run(client.ask, result_of(Together([zkv.requests.get(key, table="rows") for key in "ab"])))


def test_documents_of_an_app_need_no_router(client: zkv.Client, routed: list[object]) -> None:
    app = client.app("lanes")
    people, mail = app.collection("people"), app.queue("mail")
    people.create_index("age")

    def celebrate(txn: zkv.Transaction) -> None:
        people.within(txn).update_many({"age": {"$in": [1, 2]}}, {"$inc": {"age": 1}})
        mail.put("cake", txn=txn)

    for ages in ([2], [2, 3]):
        routed.clear()
        people.insert_one({"age": 1})
        app.transact(celebrate)
        assert [one["age"] for one in people.find({"age": {"$in": [2, 3]}}, sort=[("age", 1)])] == ages
    assert routed == []


def test_refresh_of_one_collection_needs_no_router(client: zkv.Client, routed: list[object]) -> None:
    client.app("lanes").collection("first").insert_one({})
    follower, key = Follower(keep_s=300, timeout_s=20), b"0" * 16 + b"/d1"
    runners.run(client.ask, follower.follow([key[:16]]))
    client.put(key, b"", table="documents")
    routed.clear()
    for keys in ([key], []):
        assert [change.key for change in runners.run(client.ask, follower.refresh())] == keys
    assert routed == []


def test_repeated_transaction_needs_no_router(client: zkv.Client, routed: list[object]) -> None:
    attempts = count()

    def disturbed(txn: zkv.Transaction) -> None:
        add_to_both(txn)
        if not next(attempts):
            with zkv.outside_transaction():
                client.put("a", "10", table="rows")

    client.transact(disturbed)
    assert (read_both(client), next(attempts), routed) == ([b"11", b"1"], 2, [])


def test_release_in_a_lane_frees_the_keys(client: zkv.Client, routed: list[object]) -> None:
    for age_s in (1, 0):
        reservation = Reservation(age_s, wait_s=0.5)
        runners.run(client.ask, reservation.keys("rows", [b"a"], to_write=True))
        assert reservation.is_held
        runners.run(client.ask, reservation.release())
    assert routed == []


def test_router_repeats_each_step_whose_reply_is_lost(client: zkv.Client, monkeypatch: pytest.MonkeyPatch) -> None:
    hand_over = Shortcut.hand_over
    monkeypatch.setattr(Shortcut, "end", lambda *_: UNUSUAL)
    monkeypatch.setattr(Shortcut, "hand_over", lambda path, *_: hand_over(path, None, None))
    for _ in range(3):
        client.transact(add_to_both)
    assert read_both(client) == [b"3", b"3"]


def test_interrupted_transaction_takes_effect_at_most_once(client: zkv.Client) -> None:
    last = 0
    for step in count():
        was_interrupted = is_interrupted(lambda: (client.transact(add_to_both), read_both(client)), step)
        assert not client._io.lanes.is_used_here(), f"step {step}"
        client.transact(add_to_both)
        first, second = map(int, read_both(client))
        assert first == second
        assert first - last in (1, 2)
        last = first
        if not was_interrupted:
            break
    assert step > 200
