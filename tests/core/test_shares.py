"""The rule that divides a limit, and the limits of nodes and coordinators that need no cluster."""

from itertools import repeat

import pytest

from tests.core.node.users import POLICY
from zkv import limits
from zkv.core.access.connection_counts import ConnectionCounts
from zkv.core.access.logins import Logins
from zkv.core.access.rules import AccessRules
from zkv.core.access.scram import ClientLogin
from zkv.core.coordinator.admin.sliced_replies import SlowReplies
from zkv.core.node.downloads import Downloads
from zkv.core.node.grants.lease import GrantCounts
from zkv.core.shard.large_values.uploads import UploadRecord
from zkv.core.shares import RESERVE, Overflow, Shares, share_left


def fill(shares: Shares, account: str) -> int:
    while not shares.refusal(account):
        shares.add(account, 1)
    return shares.used(account)


def test_each_account_gets_half_of_the_rest_and_the_reserve_stays() -> None:
    shares = Shares(lambda: 16, "seats", "stand up")
    assert [fill(shares, account) for account in (*"abcdef", RESERVE)] == [8, 4, 2, 1, 1, 0, 8]
    assert shares.total == 16


def test_accounts_divide_the_first_half_as_they_like() -> None:
    assert all(share_left(own, total, 40) >= 20 - total for total in range(21) for own in range(total + 1))


def test_limit_is_used_up_from_a_refusal_until_room_returns() -> None:
    shares = Shares(lambda: 100, "seats", "stand up")
    assert shares.refusal("ann", 51)
    shares.add("ann", 50)
    assert shares.used_up() == {}
    holders = "ann holds 50 of the 50 seats in use; stand up"
    assert shares.refusal("bob", 26) == f"bob would exceed its share of the 100 seats: {holders}"
    shares.add("ann", -1)
    assert [*shares.used_up()] == ["seats"]
    shares.add("ann", -10)
    assert shares.used_up() == {}


def test_client_that_filled_a_queue_gives_way() -> None:
    queue: list[str] = []
    overflow = Overflow(lambda: [(holder, 1) for holder in queue])

    def send(holder: str, now_ms: int) -> int:
        while overflow.admits(holder, 1, len(queue), 100, now_ms):
            queue.append(holder)
        return queue.count(holder)

    assert (send("first", 0), send("second", 0)) == (100, 25)
    for now_ms in range(50, 10_000, 50):
        del queue[0]
        held = send("first", now_ms), send("second", now_ms)
    assert held == (50, 50)
    assert sum([send(str(number), 10_000) for number in range(100)]) == 50


def test_third_host_connects_when_two_have_all_connections() -> None:
    counts = ConnectionCounts(200)
    hosts = ["10.0.0.1"] * 110 + ["10.0.0.2"] * 110 + ["10.0.0.3"] * 110
    accepted = [host for number, host in enumerate(hosts) if counts.opened(number, host, "", 0)]
    assert [accepted.count(host) for host in hosts[::110]] == [100, 100, 5]
    assert counts.used_up()["connections"].startswith("the host 10.0.0.1 holds 100 of the 205 connections")
    counts.endpoint_closed("")
    assert counts.used_up() == {}


def test_unfinished_logins_of_one_host_end_none_of_another(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "BEGUN_LOGINS_MAX", 4)
    logins, rules, client = Logins(lambda: "server"), AccessRules(POLICY), ClientLogin("ann", "secret", nonce="n")
    challenge = logins.receive(b"quiet", 1, client.first, rules, "10.0.0.1").data
    for number in range(10):
        logins.receive(b"busy", number, client.first, rules, "10.0.0.2")
    assert logins.receive(b"quiet", 1, client.prove(challenge), rules, "10.0.0.1").token


def test_status_requests_of_one_client_leave_room() -> None:
    replies = SlowReplies()
    sources = [b"busy"] * (limits.SLOW_REPLIES_MAX + 1) + [b"quiet"]
    refused = [one for one in sources if replies.submit(one, 1, lambda: (work for work in repeat(10**6)))]
    assert refused == [b"busy"]


def test_cache_gets_half_of_the_bytes_for_grants(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "GRANT_BYTES_PER_NODE_MAX", 8 * 129)
    counts = GrantCounts()
    for _ in range(2):
        assert [sum([counts.add(holder, b"k") for _ in range(9)]) for holder in (b"a", b"b")] == [4, 2]
        counts.remove(b"a", [b"k"] * 4)
        counts.remove(b"b", [b"k"] * 2)


def test_downloads_of_one_client_leave_room(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "DOWNLOADS_MAX", 2)
    downloads = Downloads()
    for key, client in {b"a": b"busy", b"b": b"busy", b"c": b"busy", b"d": b"quiet"}.items():
        downloads.note(client, UploadRecord(key, 1, (1, 1, 1)), 0, 0)
    assert {key for key, _ in downloads.uploads(0)} == {b"a", b"b", b"d"}
