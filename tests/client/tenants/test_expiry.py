"""The handles of an app hide expired documents by the cluster's time. Their `raw` and `client.documents` do not."""

import asyncio
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

import pydantic
import pytest

import zkv
from zkv.client.queues.blocking import surroundings
from zkv.worker.upkeep import AppUpkeep

pytestmark = pytest.mark.cluster

TTL = [zkv.Index("at", expireAfterSeconds=3600)]


@dataclass
class Login:
    id: int
    at: datetime


def ago(hours: float) -> datetime:
    return datetime.now(UTC).replace(microsecond=0) - timedelta(hours=hours)


@pytest.mark.parametrize("per_tenant", [False, True])
def test_each_handle_of_the_app_hides_them(app: zkv.App, *, per_tenant: bool) -> None:
    logins = app.collection("logins", Login, per_tenant=per_tenant, indexes=TTL)
    dicts, users = app.collection("logins", per_tenant=per_tenant), app.collection("users")
    join = [{"$lookup": {"from": "logins", "pipeline": [], "as": "logins"}}]
    users.insert_one({})
    with app.tenant("a"):
        old, new = Login(1, ago(720)), Login(2, ago(0))
        logins.insert_many([old, new])
        assert (logins.find().to_list(), logins.find_one({"id": 1}), dicts.find_one({"_id": 1})) == ([new], None, None)
        assert [len(one["logins"]) for one in users.aggregate(join)] == [1]
        assert (logins.count_documents({}), logins.raw.count_documents({})) == (1, 2)
        assert logins.raw.find_one({"_id": 1}) is not None

        def renew(txn: zkv.Transaction) -> list[int]:
            counts = [one.within(txn).count_documents({}) for one in (logins, logins.raw)]
            assert logins.within(txn).raw.find_one({"_id": 1}) is not None
            assert logins.within(txn).update_one({"id": 1}, {"$set": {"at": new.at}}).matched_count == 0
            logins.within(txn).insert_one(Login(1, new.at))
            return counts

        assert (app.transact(renew), logins.find_one({"id": 1})) == ([1, 2], Login(1, new.at))


def test_async_app_hides_them(app: zkv.App) -> None:
    async def main() -> None:
        own = zkv.AsyncApp("billing", timeout_s=30)
        logins = own.collection("logins", Login, indexes=TTL)
        async with own.client:
            await logins.insert_one(Login(1, ago(2)))
            assert (await logins.find_one({"id": 1}), await logins.find().to_list()) == (None, [])
            assert await logins.raw.count_documents({}) == 1

    asyncio.run(main())
    assert app.client.documents("billing").logins.count_documents({}) == 1


def test_declared_index_counts_for_its_handle_before_it_is_built(app: zkv.App) -> None:
    stored = app.client.documents("billing").logins
    stored.insert_many([{"_id": 1, "at": ago(2)}, {"_id": 2, "at": ago(0)}])
    logins = app.collection("logins", Login, indexes=TTL)
    assert (logins.distinct("id"), logins.count_documents({}), logins.find_one({"id": 1})) == ([2], 1, None)
    assert (logins.delete_one({"id": 1}).deleted_count, logins.raw.count_documents({})) == (0, 2)
    assert list(stored.index_information()) == ["_id_"]


def test_expired_document_with_the_id_as_text_is_replaced(app: zkv.App) -> None:
    stored = app.client.documents("billing").logins
    model = pydantic.create_model("Login", id=(int, ...), at=(datetime, ...))
    logins = app.collection("logins", model, indexes=TTL)
    logins.insert_one(model(id=6, at=ago(0)))
    stored.insert_one({"_id": "7", "at": ago(2)})
    assert logins.find_one({"id": 7}) is None
    logins.insert_one(model(id=7, at=ago(0)))
    assert stored.distinct("_id") == [6, 7]


@pytest.mark.parametrize("hours", [-5, 5])
def test_wrong_clock_of_a_client_or_worker_changes_nothing(
    app: zkv.App, monkeypatch: pytest.MonkeyPatch, hours: int
) -> None:
    right = surroundings()
    wrong = right._replace(wall_ms=lambda: right.wall_ms() + hours * 3_600_000)
    environment = zkv.client.documents.blocking.environment

    def wrong_environment(*arguments: Any) -> Any:
        return environment(*arguments)._replace(now_ms=wrong.wall_ms())

    for module in ("zkv.client.documents.blocking", "zkv.worker.upkeep"):
        monkeypatch.setattr(f"{module}.surroundings", lambda: wrong)
        monkeypatch.setattr(f"{module}.environment", wrong_environment)
    logins = app.collection("logins", Login, indexes=TTL)
    logins.insert_many([Login(1, ago(2)), Login(2, ago(0))])
    assert (logins.distinct("id"), logins.find_one({"id": 1})) == ([2], None)
    with pytest.raises(zkv.DocumentError, match="E11000"):
        logins.insert_one(Login(2, ago(0)))
    upkeep = AppUpkeep("billing", None, bool)
    for duty in upkeep._upkeep.duties[:2]:
        zkv.client.documents.blocking.run(app.client.ask, upkeep._round_of(duty))
    assert logins.raw.distinct("_id") == [2]
