"""At a MongoDB gateway, the right to read one tenant permits the reads of its database, and nothing else (rule 123)."""

from typing import Any

import pytest
from bson import Int64

from tests.documents.store.tenant_shop import TenantShop
from tests.gateway.mongo.secured import SESSION, Secured
from zkv.core.access.rules import Right
from zkv.core.access.tenant_rights import tenant_grant
from zkv.core.node.audit.tenant_log import HOUR_S, TenantLog
from zkv.documents.errors import Code

pytestmark = pytest.mark.rule(123)

ACME, OTHER = {"$db": "billing:acme"}, {"$db": "billing:globex"}
READS = [
    {"find": "invoices"},
    {"find": "absent"},
    {"find": "invoices", "filter": {"_id": 1}},
    {"find": "invoices", "readConcern": {"level": "snapshot"}},
    {"count": "invoices"},
    {"distinct": "invoices", "key": "owner"},
    {"explain": {"find": "invoices"}},
    {"aggregate": "invoices", "pipeline": [{"$unionWith": "invoices"}], "cursor": {}},
    {"aggregate": "invoices", "pipeline": [{"$changeStream": {}}], "cursor": {}},
    {"aggregate": 1, "pipeline": [{"$changeStream": {}}], "cursor": {}},
    {"listIndexes": "invoices"},
    {"collStats": "invoices"},
    {"dbStats": 1},
]
WRITES = [
    {"insert": "invoices", "documents": [{}]},
    {"insert": "new", "documents": [{}], "lsid": SESSION, "txnNumber": Int64(1)},
    {"update": "invoices", "updates": [{"q": {}, "u": {"$set": {"paid": True}}}]},
    {"delete": "invoices", "deletes": [{"q": {}, "limit": 0}]},
    {"findAndModify": "invoices", "remove": True},
    {"aggregate": "invoices", "pipeline": [{"$out": "copy"}], "cursor": {}},
    {"aggregate": "invoices", "pipeline": [{"$merge": "invoices"}], "cursor": {}},
    {"createIndexes": "invoices", "indexes": [{"key": {"paid": 1}, "name": "paid"}]},
    {"create": "new"},
    {"collMod": "invoices", "validator": {}},
    {"drop": "invoices"},
    {"dropDatabase": 1},
    {"renameCollection": "billing:acme.invoices", "to": "billing:acme.new", "$db": "admin"},
]


class Shop(TenantShop):
    def __init__(self, secured: Secured) -> None:
        super().__init__(secured.memory)
        self.secured = secured
        self.fill("globex")
        self.grant = self.fill("acme")
        secured.insert("billing.plans", {"_id": 1})
        secured.grant("other", self.grant)

    def fill(self, name: str) -> tuple[Right, str]:
        grant = tenant_grant("billing", name, self.create(name))
        self.secured.insert(f"billing:{name}.invoices", *[{"_id": number, "owner": name} for number in range(3)])
        return Right.READ, grant.pattern

    def replace(self) -> tuple[Right, str]:
        self.drop("acme")
        return self.fill("acme")

    def code(self, command: dict[str, Any]) -> int | None:
        return self.secured.run("other", command).get("code")

    def databases(self) -> list[tuple[str, bool]]:
        listed = self.secured.ok("other", {"listDatabases": 1, "$db": "admin"})["databases"]
        return [(one["name"], one["empty"]) for one in listed]


@pytest.fixture
def shop(secured: Secured) -> Shop:
    return Shop(secured)


def test_reads_need_the_tenant_with_the_granted_id(secured: Secured, shop: Shop) -> None:
    for command in READS:
        assert shop.code(command | ACME) is None, command
        replies = [secured.run("other", command | {"$db": one}) for one in ("billing:globex", "billing:no", "billing")]
        assert [one["code"] for one in replies] == [Code.Unauthorized] * 3, command
        assert replies[0]["errmsg"] == replies[1]["errmsg"]
    later = shop.replace()
    assert [shop.code(command | ACME) for command in READS] == [Code.Unauthorized] * len(READS)
    assert shop.code({"listCollections": 1} | ACME) == Code.Unauthorized
    secured.grant("other", shop.grant, later)
    assert [shop.code(command | ACME) for command in READS] == [None] * len(READS)


def test_nothing_can_be_changed(secured: Secured, shop: Shop) -> None:
    assert [shop.code(command | (ACME | command)) for command in WRITES] == [Code.Unauthorized] * len(WRITES)
    assert len(secured.documents("billing:acme.invoices")) == 3


def test_a_join_stays_in_the_tenant(shop: Shop) -> None:
    for database, code in ("billing", Code.Unauthorized), ("billing:globex", Code.FailedToParse):
        source = {"db": database, "coll": "plans" if database == "billing" else "invoices"}
        lookup = {"$lookup": {"from": source, "pipeline": [], "as": "found"}}
        for stage in lookup, {"$unionWith": source}, {"$facet": {"all": [lookup]}}:
            assert shop.code({"aggregate": "invoices", "pipeline": [stage], "cursor": {}} | ACME) == code, stage


def test_lists_have_only_the_tenant(secured: Secured, shop: Shop) -> None:
    assert shop.databases() == [("billing:acme", False)]
    for database, names in (ACME, ["invoices"]), (OTHER, []), ({"$db": "billing"}, []):
        listed = secured.ok("other", {"listCollections": 1} | database)["cursor"]["firstBatch"]
        assert [one["name"] for one in listed] == names
    stream = {"aggregate": 1, "pipeline": [{"$changeStream": {"allChangesForCluster": True}}], "cursor": {}}
    assert shop.code(stream | {"$db": "admin"}) == Code.Unauthorized
    shop.replace()
    assert shop.databases() == []


def test_a_cursor_ends_with_the_right_although_one_on_an_earlier_tenant_remains(secured: Secured, shop: Shop) -> None:
    later = shop.replace()
    for right in later, (Right.READ, "documents.billing.*"):
        secured.grant("other", shop.grant, right)
        cursor = secured.ok("other", {"find": "invoices", "batchSize": 1} | ACME)["cursor"]["id"]
        more = {"getMore": cursor, "collection": "invoices", "batchSize": 1} | ACME
        secured.grant("none")
        assert shop.code(more) is None
        secured.grant("other", shop.grant)
        assert shop.code(more) == Code.Unauthorized


@pytest.mark.parametrize("user", ["other", "guest"])
def test_a_long_stream_is_audited_in_each_hour(secured: Secured, shop: Shop, user: str) -> None:
    logged: list[object] = []
    now_s = 0
    secured.access.tenant_log = TenantLog(lambda *_, **fields: logged.append((now_s, fields["tenant"])), lambda: now_s)
    stream = {"aggregate": "invoices", "pipeline": [{"$changeStream": {}}], "cursor": {}}
    more = {"getMore": secured.ok(user, stream | ACME)["cursor"]["id"], "collection": "invoices", "maxTimeMS": 1}
    for now_s in 1, HOUR_S, HOUR_S + 1:  # noqa: B007
        secured.ok(user, more | ACME)
    assert logged == [(0, "acme"), (HOUR_S, "acme")]


def test_a_read_of_a_later_tenant_is_audited_as_refused(secured: Secured, shop: Shop) -> None:
    shop.replace()
    logged: list[object] = []
    secured.access.tenant_log = TenantLog(lambda *_, **fields: logged.append(fields["outcome"]), lambda: 0)
    assert (shop.code(READS[0] | ACME), logged[-1]) == (Code.Unauthorized, "refused")


def test_a_transaction_reads_the_tenant_and_no_other(shop: Shop) -> None:
    for number, last, code in (1, {"commitTransaction": 1, "$db": "admin"}, None), (2, READS[0] | OTHER, 13):
        within = {"lsid": SESSION, "txnNumber": Int64(number), "autocommit": False}
        assert shop.code(READS[0] | ACME | within | {"startTransaction": True}) is None
        assert shop.code(last | within) == code
