"""The right on an app covers its tenants, and nothing else (rule 108)."""

import bson
import pytest

from tests.core.node.app_users import FOREIGN, OWN, TWIN, UUID, AppNodes, filled, name_row, range_reads
from zkv.core.formats import apps, tenants, upkeep
from zkv.core.formats.collection_ids import new_id, new_id_in
from zkv.core.shard import atomic_batch as atomic
from zkv.core.shard.commands import Delete, Increment, Put
from zkv.core.shardmap.partitioner import after_prefix

pytestmark = pytest.mark.rule(108)

ID = "0123456789abcdef"
RECORD = tenants.encode_record(tenants.Record(ID, 0))


def data(app: str, name: str = "acme") -> bytes:
    return tenants.data_prefix(tenants.partition_of(app, name), ID)


def collection(app: str, name: str = "acme") -> bytes:
    return new_id_in(data(app, name), UUID)


CATALOGUE = tenants.catalogue_prefix(tenants.partition_of("shop", "acme"))
NAME = b"shop:acme\0orders"


def name_value(collection_id: bytes) -> bytes:
    return name_row("shop", "orders", collection_id).value


def loss(head: bytes) -> bytes:
    return bson.encode({"heads": [head + b"/"], "at": 1, "renamed": 0})


def renaming(target: str) -> Put:
    names = {"ns": {"database": "shop:acme", "collection": "a"}, "to": {"database": target, "collection": "b"}}
    return Put(collection("shop") + b"/e", bson.encode({"type": "rename", **names}))


@pytest.fixture
def nodes() -> AppNodes:
    return filled(AppNodes())


@pytest.mark.parametrize(("app", "rights"), [("shop", "rw"), ("team_a", "r"), (TWIN, ""), ("bank", "")])
def test_the_rows_of_a_tenant_need_the_right_on_its_app(nodes: AppNodes, app: str, rights: str) -> None:
    job = apps.queue_prefix(tenants.partition_of(app, "acme"), b"tasks:default") + b"body/1"
    rows = {tenants.row_key(app, "acme"): RECORD, collection(app) + b"/d1": b"", data(app) + b"r.f/": b"", job: b""}
    rows[b"catalogue/g" + data(app)] = b""
    rows |= dict.fromkeys([upkeep.app_key(app), upkeep.lease_key(app), upkeep.work_key(data(app))], b"")
    rows[upkeep.expiry_key(collection(app), 1)] = NAME
    for key, value in rows.items():
        reads = [nodes.read(key), *range_reads(nodes, key, key + b"\0")[:1]]
        assert {nodes.permits(one) for one in reads} == {"r" in rights}
        assert {nodes.permits(nodes.batch(one)) for one in (Put(key, value), Delete(key))} == {"w" in rights}


def test_a_range_ends_with_its_partition(nodes: AppNodes) -> None:
    end = after_prefix(apps.app_prefix(tenants.partition_of("shop", "acme")))
    for start in (data("shop"), collection("shop") + b"/d"):
        assert nodes.permits(range_reads(nodes, start, end)[0])
        assert not any(map(nodes.permits, range_reads(nodes, start, end + b"\0")))


def test_other_digits_before_the_name_are_not_the_apps(nodes: AppNodes) -> None:
    assert not nodes.permits(nodes.read(b"0000" + collection("shop")[apps.DIGITS :] + b"/d1"))


@pytest.mark.parametrize(
    "operation",
    [
        Put(CATALOGUE + b"n" + NAME, name_value(collection("shop"))),
        Put(CATALOGUE + b"p" + NAME, collection("shop") + b"!"),
        Put(CATALOGUE + b"hn" + NAME, loss(collection("shop"))),
        Put(b"catalogue/d" + collection("shop"), NAME),
        Delete(CATALOGUE + b"n" + NAME),
        renaming("shop:acme"),
    ],
)
def test_a_row_may_refer_to_its_own_tenant(nodes: AppNodes, operation: Put) -> None:
    assert nodes.permits(nodes.batch(operation))
    shared = name_row("shop", "new", new_id("shop", UUID))
    assert nodes.permits(nodes.batch(operation, shared))


@pytest.mark.parametrize(
    "operation",
    [
        *[
            Put(CATALOGUE + b"n" + NAME, name_value(one))
            for one in (FOREIGN, OWN, collection(TWIN), collection("bank"))
        ],
        *[Put(CATALOGUE + b"p" + NAME, one) for one in (FOREIGN, collection(TWIN))],
        Put(CATALOGUE + b"hn" + NAME, loss(FOREIGN)),
        Put(CATALOGUE + b"nbank:acme\0orders", name_value(collection("shop"))),
        Put(CATALOGUE + b"nshop\0orders", name_value(collection("shop"))),
        Put(CATALOGUE + b"Tacme", b"no record"),
        Put(CATALOGUE + b"T\xff", RECORD),
        Put(CATALOGUE + b"Tof another partition", RECORD),
        Increment(CATALOGUE + b"Tacme", 1),
        atomic.Append(CATALOGUE + b"T", RECORD),
        name_row("shop", "stolen", collection("bank")),
        name_row("shop", "shared", collection("shop")),
        Put(b"catalogue/n" + NAME, name_value(collection("shop"))),
        Put(b"catalogue/d" + collection("shop"), b"bank:acme\0orders"),
        renaming("bank:acme"),
    ],
)
def test_a_row_of_a_tenant_refers_to_nothing_else(nodes: AppNodes, operation: Put) -> None:
    assert not nodes.permits(nodes.batch(operation))
