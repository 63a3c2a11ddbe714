"""The invalidations of groups reach the results of a release with another option `group`."""

import asyncio
from collections.abc import Iterator
from itertools import count
from typing import Any

import pytest

import zkv
from zkv.core.formats import apps
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster
NAMES = count()


@pytest.fixture(scope="module")
def node() -> Iterator[Cluster]:
    with Cluster(nodes=1) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def client(node: Cluster) -> Iterator[zkv.Client]:
    with zkv.connect(node.address, timeout_s=30) as client:
        yield client


@pytest.fixture
def name() -> str:
    return f"shop{next(NAMES)}"


def listing(owner: Any, runs: Iterator[object], **options: Any) -> Any:
    """With this lease, a claim that is left behind fails the test."""
    return owner.memoize(ttl_s=600, name="listing", lease_s=600, wait_s=5, **options)(lambda seller, page: next(runs))


@pytest.mark.parametrize("per_tenant", [False, True])
@pytest.mark.parametrize("group", [None, True, "page"])
def test_migration_lets_a_group_reach_the_other_release(
    client: zkv.Client, name: str, group: Any, per_tenant: bool
) -> None:
    runs, old_app, new_app = count(1), client.app(name), client.app(name)
    old = listing(old_app, runs, group=group, per_tenant=per_tenant)
    new = listing(new_app, runs, group="seller", per_tenant=per_tenant)
    old_app.tenants.create("one")
    with old_app.tenant("one"):
        assert old("acme", 1) == 1
    new_app.migrate()
    with old_app.tenant("one"):
        assert [old("acme", 1), old("acme", 1), old("globex", 1)] == [2, 2, 3]
        new.invalidate_group("acme")
        assert [old("acme", 1), old("globex", 1)] == [4, 3]
        new.invalidate_all()
        assert [new("acme", 1), old("acme", 1), old("globex", 1)] == [5, 5, 6]


def test_first_miss_records_the_group(node: Cluster, client: zkv.Client, name: str) -> None:
    async def compute(seller: str, page: int) -> int:
        return next(runs)

    async def as_old_release() -> list[int]:
        async with await zkv.connect_async(node.address) as own:
            old = own.app(name).memoize(ttl_s=600, name="listing")(compute)
            before = [await old("acme", 1), await old("acme", 1)]
            new.invalidate_group("acme")
            return [*before, await old("acme", 1)]

    runs = count(1)
    new = listing(client.app(name), runs, group="seller")
    assert new("globex", 1) == 1
    assert asyncio.run(as_old_release()) == [2, 2, 3]


def invalidate(app: zkv.App, function: Any, how: str) -> None:
    def drop(one: Any) -> None:
        return one.invalidate_all() if "all" in how else one.invalidate_group("acme")

    return app.transact(lambda txn: drop(function.within(txn))) if "within" in how else drop(function)


@pytest.mark.parametrize("how", ["group", "all", "group within", "all within", "group after a miss"])
@pytest.mark.parametrize("place", ["app", "tenant", "hash", "range"])
@pytest.mark.parametrize("group", [None, "page"])
def test_new_group_reaches_earlier_results(client: zkv.Client, name: str, group: Any, place: str, how: str) -> None:
    runs, app = count(1), client.app(name)
    owner: Any = app
    options = {"per_tenant": True} if place == "tenant" else {}
    if place in ("hash", "range"):
        client.create_table(name, place, shards=2 if place == "hash" else 1)
        owner = client.table(name, codec=int)
    old, new = listing(owner, runs, group=group, **options), listing(owner, runs, group="seller", **options)
    app.tenants.create("one")
    with app.tenant("one"):
        first = old("acme", 1)
        kept = new("globex", 1) if "miss" in how else None
        invalidate(app, new, how)
        assert first < (second := old("acme", 1)) == old("acme", 1)
        invalidate(app, new, how)
        assert old("acme", 1) > second
        assert kept in (None, new("globex", 1))


def test_new_group_reaches_a_running_computation(client: zkv.Client, name: str) -> None:
    def compute(seller: str, page: int) -> int:
        if (run := next(runs)) == 1:
            new.invalidate_group("acme")
        return run

    runs = count(1)
    new = listing(client.app(name), runs, group="seller")
    old = client.app(name).memoize(ttl_s=600, name="listing")(compute)
    assert [old("acme", 1), old("acme", 1)] == [1, 2]


def test_new_group_reaches_a_large_result(client: zkv.Client, name: str) -> None:
    old = listing(client.app(name), iter(["a" * 2_000_000, "b"]))
    assert len(old("acme", 1)) == len(old("acme", 1)) == 2_000_000
    listing(client.app(name), count(), group="seller").invalidate_group("acme")
    assert old("acme", 1) == "b"


def test_invalidation_of_all_results_reaches_a_large_one(client: zkv.Client, name: str) -> None:
    cached = listing(client.app(name), iter(["a" * 2_000_000, "b"]))
    assert len(cached("acme", 1)) == len(cached("acme", 1)) == 2_000_000
    cached.invalidate_all()
    assert cached("acme", 1) == "b"


def test_group_reaches_the_results_from_while_its_record_was_evicted(client: zkv.Client, name: str) -> None:
    runs = count(1)
    old, new = listing(client.app(name), runs), listing(client.app(name), runs, group="seller")
    new.invalidate_group("acme")
    client.delete(new._groups.groupings.key, table=apps.TABLE)
    assert old("acme", 1) == 1
    new.invalidate_group("acme")
    assert old("acme", 1) == 2


def test_asyncio_invalidation_reaches_earlier_results(node: Cluster, client: zkv.Client, name: str) -> None:
    async def compute(seller: str, page: int) -> int:
        return 0

    async def as_new_release() -> None:
        async with await zkv.connect_async(node.address) as own:
            await own.app(name).memoize(ttl_s=600, name="listing", group="seller")(compute).invalidate_group("acme")

    old = listing(client.app(name), count(1))
    assert old("acme", 1) == 1
    asyncio.run(as_new_release())
    assert old("acme", 1) == 2


def test_release_without_the_parameter_follows_the_group_of_all(client: zkv.Client, name: str) -> None:
    runs = count(1)
    new = listing(client.app(name), runs, group="seller")
    old = client.app(name).memoize(ttl_s=600, name="listing")(lambda page: next(runs))
    assert [new("acme", 1), old(1), old(1)] == [1, 2, 2]
    new.invalidate_all()
    assert old(1) == 3


@pytest.mark.parametrize(("group", "left"), [(None, []), ("page", [b",page"])])
def test_only_pruning_forgets_a_group(client: zkv.Client, name: str, group: Any, left: list[bytes]) -> None:
    def rows() -> list[bytes]:
        found = client.scan(prefix=apps.results_prefix(name), table=apps.TABLE)
        return [value for key, value in found if b"#swept" not in key]

    listing(client.app(name), count(), group="seller")("acme", 1)
    listing(app := client.app(name), count(), group=group)
    app.migrate()
    assert rows() == [b",page,seller" if group else b",seller"]
    app.migrate(prune=True)
    assert rows() == left
