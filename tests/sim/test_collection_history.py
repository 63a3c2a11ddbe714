"""A feed of one collection costs what its own changes cost, and only their loss ends it (rule 36)."""

import asyncio
from collections import Counter
from collections.abc import Iterator

import pytest

from tests.core.node.old_history import history_without_tenants
from tests.sim.followed_tenants import PARTITION, FollowedTenants, collection, document, feed_of
from zkv import limits
from zkv.client.runners import submit
from zkv.core.client import admin
from zkv.core.client.changefeeds.changefeed import Change
from zkv.core.formats import apps, tenants
from zkv.core.formats.documents import DOCUMENTS
from zkv.core.node.changefeeds import history_indexes
from zkv.core.node.changefeeds.change_reads import ChangeReads
from zkv.core.shard.changefeed import history, page
from zkv.errors import HistoryGone

pytestmark = pytest.mark.slow
OWN, HISTORY_BYTES = 500, 40_000


@pytest.fixture
def shop(monkeypatch: pytest.MonkeyPatch) -> Iterator[FollowedTenants]:
    monkeypatch.setattr(history, "RECENT_ROWS_MAX", 7)
    cluster = FollowedTenants()
    yield cluster
    cluster.processes.end([])


@pytest.fixture
def short_history(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "KEPT_CHANGES_BYTES", HISTORY_BYTES)
    monkeypatch.setattr(limits, "LOG_CACHE_BYTES_PER_NODE_MAX", 2_000)


@pytest.fixture
def work(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Counts how often the nodes decode a change, look at a read, and accept one."""
    counts: Counter[str] = Counter()

    def count(owner: object, name: str, kind: str) -> None:
        function = getattr(owner, name)
        monkeypatch.setattr(owner, name, lambda *args: counts.update([kind]) or function(*args))

    count(page, "unpack_change", "changes")
    count(ChangeReads, "_serve", "looks")
    count(ChangeReads, "accept", "requests")
    return counts


def replace_history(shop: FollowedTenants) -> None:
    """Let neighbours on both sides write until each shard has dropped all that it kept."""
    goals = {key: shop.leader_of(key)[1].counter for key in (document(OWN - 1), document(OWN + 1))}
    while any(shop.leader_of(key)[1].history.parts[-1].dropped <= goal for key, goal in goals.items()):
        shop.write([*goals] * 3, HISTORY_BYTES // 20)
        shop.pass_s(1)


def test_timed_feed_has_the_documents_and_catalogues_of_tenants_but_no_jobs_or_results(shop: FollowedTenants) -> None:
    tenant = tenants.data_prefix_of(document(OWN))
    wanted = [tenants.catalogue_prefix(PARTITION) + b"Tacme", document(OWN)]
    cursor = shop.cursor_of(b"")
    shop.write([*wanted, apps.queue_prefix(PARTITION, b"mail") + b"1", tenant + b"r.page/"])
    assert shop.keys_after(b"", cursor) == shop.keys_after(apps.app_prefix(PARTITION), cursor) == wanted
    assert shop.keys_after(tenant, cursor) == shop.keys_after(collection(OWN), cursor) == [document(OWN)]


def test_refresh_returns_only_the_wanted_collections_and_kinds(shop: FollowedTenants) -> None:
    name = tenants.catalogue_prefix(PARTITION) + b"n"
    follower = shop.follower(name, name + b"acme", *map(collection, range(1_000)), kinds=b"d")
    shop.write([name, document(OWN), collection(OWN) + b"/i1", collection(OWN, 1) + b"/d1", b"0" * 16 + b"/d1"])
    assert shop.refreshed(follower) == [name, document(OWN)]


@pytest.mark.rule(36)
def test_thousand_busy_tenants_add_no_work_to_a_watcher_or_a_refresh(shop: FollowedTenants, work: Counter[str]) -> None:
    follower, feed = shop.follower(collection(OWN)), feed_of(collection(OWN), shop.cursor_of(collection(OWN)))
    untimed = shop.cursor_of(collection(OWN), times=False)

    def cost(neighbours: list[bytes]) -> Counter[str]:
        work.clear()
        for number in range(2):
            waiting = shop.processes.begin(shop.next_batch(feed, 5))
            shop.write(neighbours)
            shop.write([*neighbours[:100], document(OWN, number), *neighbours[:100]])
            assert len(shop.processes.wait_for(waiting).changes) == 1
        assert len(shop.refreshed(follower)) == 2
        return work.copy()

    cost([])
    alone, beside = cost([]), cost([document(one) for one in range(1_001) if one != OWN])
    assert beside == alone
    work.clear()
    assert len(shop.keys_after(collection(OWN), untimed, times=False)) == work["changes"] == 6


@pytest.mark.rule(36)
def test_feed_that_is_ahead_of_a_new_index_misses_nothing(
    monkeypatch: pytest.MonkeyPatch, shop: FollowedTenants
) -> None:
    """The history of the whole table begins without an index, and the budget lets the index grow only slowly."""
    monkeypatch.setattr(history_indexes, "STEP_ROWS", 1)
    monkeypatch.setattr(limits, "SCAN_PAGE_ROWS_MAX", 2)
    cursor, keys = shop.cursor_of(b""), [document(OWN, number) for number in range(50)]
    shop.write(keys)
    assert shop.keys_after(collection(OWN), cursor) == keys
    follower = shop.follower(collection(OWN))
    shop.write(keys)
    assert shop.refreshed(follower) == keys


@pytest.mark.rule(36)
@pytest.mark.usefixtures("short_history")
def test_new_leader_logs_no_drop_before_its_index_is_complete(
    monkeypatch: pytest.MonkeyPatch, shop: FollowedTenants
) -> None:
    follower = shop.follower(collection(OWN))
    shop.write([document(OWN)])
    shop.leader_of(document(OWN))[0].kill()
    monkeypatch.setattr(history_indexes.HistoryIndexes, "extend", lambda *_: None)
    shop.write([document(0)] * 24, HISTORY_BYTES // 20)
    shop.pass_s(3)
    assert shop.refreshed(follower) == [document(OWN)]


def test_new_leader_reads_the_history_once_for_all_feeds(shop: FollowedTenants, work: Counter[str]) -> None:
    cursor = shop.cursor_of(collection(OWN))
    shop.write([document(one % 100) for one in range(900)])
    shop.leader_of(document(OWN))[0].kill()
    shop.write([document(OWN)])
    assert [len(shop.keys_after(collection(one), cursor)) for one in range(3)] == [9] * 3
    assert work["changes"] == 27


def test_thousand_idle_watchers_are_not_woken_and_cause_no_entry(shop: FollowedTenants, work: Counter[str]) -> None:
    cursor = shop.cursor_of(collection(OWN))
    feeds = [feed_of(collection(one, 1), cursor) for one in range(1_000)]

    async def watch() -> None:
        await asyncio.gather(*[shop.next_batch(feed, 12) for feed in feeds])

    watching = shop.processes.begin(watch())
    shop.pass_s(3)
    work.clear()
    for number in range(20):
        shop.write([document(number)])
    assert not work
    shop.pass_s(3)
    ends = shop.log_ends()
    shop.processes.wait_for(watching)
    assert (work, shop.log_ends()) == ({"requests": 1_000, "looks": 2_000}, ends)


@pytest.mark.parametrize("idle_s", [0, 20])
def test_refresh_asks_each_shard_once_and_waits_for_no_entry(
    shop: FollowedTenants, work: Counter[str], idle_s: int
) -> None:
    for tenant in (2, 4):
        shop.order(admin.split_table(DOCUMENTS, collection(tenant)))
    follower = shop.follower(*map(collection, range(6)))
    assert not shop.refreshed(follower)
    shop.pass_s(idle_s)
    for written in ([document(3)], []):
        shop.write(written)
        work.clear()
        assert shop.refreshed(follower) == written
        assert work["requests"] == work["looks"] == 3


async def write_both(shop: FollowedTenants) -> None:
    async with shop.client.transaction() as txn:
        for tenant in (0, OWN):
            txn.put(document(tenant), b"1", table=DOCUMENTS)


@pytest.mark.rule(96, cases=["500"])
@pytest.mark.parametrize("tenant", [0, OWN])
def test_refresh_has_an_acknowledged_transaction_that_is_still_a_lock(shop: FollowedTenants, tenant: int) -> None:
    shop.order(admin.split_table(DOCUMENTS, collection(OWN)))
    follower = shop.follower(collection(tenant))

    async def refresh_at_once() -> int:
        await write_both(shop)
        return len(await shop.steps(follower.refresh()))

    assert shop.complete(refresh_at_once()) == 1


@pytest.mark.rule(96)
def test_refresh_has_all_of_a_transaction_between_the_replies_of_two_shards(shop: FollowedTenants) -> None:
    shop.order(admin.split_table(DOCUMENTS, collection(OWN)))
    steps = shop.follower(collection(0), collection(OWN)).refresh()

    async def refresh() -> list[Change]:
        first, second = next(steps).requests
        pages = [await shop.client.ask(first)]
        await write_both(shop)
        pages.append(await shop.client.ask(second))
        try:
            while True:
                pages = await submit(shop.client.ask, steps.send(pages))
        except StopIteration as end:
            return end.value

    assert sorted(change.key for change in shop.complete(refresh())) == [document(0), document(OWN)]


def test_history_of_an_earlier_release_gets_the_changes_of_tenants_from_their_first_feed_on(
    shop: FollowedTenants,
) -> None:
    shared = b"0" * 16
    with history_without_tenants():
        shop.cursor_of(b"")
        shop.write([shared + b"/d0"])  # so the leader has all changes after the cursor in memory
        cursor = shop.cursor_of(b"")
        shop.write([document(OWN), shared + b"/d1"])
        assert shop.keys_after(shared, cursor) == [shared + b"/d1"]
        kept = shop.leader_of(shared)[1].history
        assert (kept.tenant_parts, kept.dropped_groups.is_kept) == ((), False)
    follower = shop.follower(collection(OWN))
    shop.write([document(OWN, 1)])
    assert shop.refreshed(follower) == [document(OWN, 1)]
    assert shop.keys_after(collection(OWN), cursor, times=False) == [document(OWN), document(OWN, 1)]
    assert shop.keys_after(b"", cursor) == [shared + b"/d1", document(OWN, 1)]  # as from the disk of any replica
    with pytest.raises(HistoryGone):
        shop.keys_after(collection(OWN), cursor)


def test_feed_of_the_table_begins_with_tenants(shop: FollowedTenants) -> None:
    cursor = shop.cursor_of(b"")
    shop.write([document(OWN)])
    assert shop.keys_after(b"", cursor) == [document(OWN)]


def test_shard_without_a_feed_has_no_index(shop: FollowedTenants) -> None:
    shop.order(admin.split_table(DOCUMENTS, collection(OWN)))
    shop.follower(collection(OWN))
    shop.write([document(0), document(OWN)])
    kept = shop.leader_of(document(0))[1].history
    assert (kept.keep_ms, kept.index) == (0, None)


@pytest.mark.rule(36)
@pytest.mark.usefixtures("short_history")
def test_quiet_feed_keeps_its_place_through_splits_merges_failovers_and_snapshots(shop: FollowedTenants) -> None:
    early = shop.cursor_of(collection(OWN))
    shop.write([document(OWN)])
    late, follower = shop.cursor_of(collection(OWN)), shop.follower(collection(OWN))
    replace_history(shop)
    shop.order(admin.split_table(DOCUMENTS, collection(OWN)))
    shop.write([document(OWN + 2)])
    replace_history(shop)
    shop.write([document(OWN + 3)])
    shop.order(admin.merge_shards(DOCUMENTS, collection(OWN)))
    assert shop.keys_after(collection(OWN + 3), late) == [document(OWN + 3)]
    replace_history(shop)
    emptied, machine = shop.leader_of(document(OWN))
    emptied.kill()
    shop.cluster.replace_data_dir(emptied)
    shop.write([document(0)])
    replace_history(shop)
    shop.cluster.restart(emptied)
    shop.pass_s(15)
    shop.order(admin.transfer_leadership(machine.descriptor.shard, emptied.name))
    replace_history(shop)
    assert shop.leader_of(document(OWN))[0] is emptied
    shop.write([document(OWN, 1)])
    assert shop.keys_after(collection(OWN), late) == shop.refreshed(follower) == [document(OWN, 1)]
    assert shop.keys_after(collection(OWN), late, times=False) == [document(OWN, 1)]
    for prefix, cursor in ((collection(OWN), early), (collection(OWN + 2), late), (b"", late)):
        with pytest.raises(HistoryGone):
            shop.keys_after(prefix, cursor)


@pytest.mark.rule(36, cases=["drop before the leader logs one", "more groups than the record has"])
@pytest.mark.usefixtures("short_history")
@pytest.mark.parametrize("cause", ["more groups than the record has", "drop before the leader logs one"])
def test_loss_is_told_if_the_shard_cannot_know_the_dropped_groups(
    monkeypatch: pytest.MonkeyPatch, shop: FollowedTenants, cause: str
) -> None:
    follower = shop.follower(collection(OWN))
    shop.write([document(OWN)])
    if cause.startswith("more"):
        monkeypatch.setattr(limits, "DROPPED_GROUPS_BYTES", 120)
        replace_history(shop)
    else:
        shop.write([document(0)] * 40, HISTORY_BYTES // 20)
    with pytest.raises(HistoryGone):
        shop.refreshed(follower)
