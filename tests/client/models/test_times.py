"""A time keeps its meaning: no naive time is taken for UTC, and a field's own type says whether it is naive."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone
from typing import Annotated, Any

import msgspec
import pytest
from pydantic import AwareDatetime, BaseModel, NaiveDatetime

import zkv
from tests.client.models.memory_database import database, of_app
from tests.documents.store.shop import Shop

LOCAL, INSTANT = datetime(2026, 5, 1, 9), datetime(2026, 5, 1, 9, tzinfo=timezone(timedelta(hours=2)))


class Visit(BaseModel):
    booked: AwareDatetime
    starts: NaiveDatetime
    moved: list[NaiveDatetime | None] = []


class StructVisit(msgspec.Struct):
    booked: Annotated[datetime, msgspec.Meta(tz=True)]
    starts: Annotated[datetime, msgspec.Meta(tz=False)]


@dataclass
class Login:
    at: datetime


def naive() -> Any:
    return pytest.raises(zkv.CodecError, match="naive")


@pytest.fixture(params=["utc", "naive"])
def visits(request: pytest.FixtureRequest) -> Any:
    visits = database(Shop()).collection("visits", Visit, times=request.param)
    visits.insert_one(Visit(booked=INSTANT, starts=LOCAL, moved=[LOCAL, None]))
    return visits


def test_type_of_a_field_decides(visits: Any) -> None:
    assert visits.find_one({"booked": INSTANT, "starts": {"$gte": LOCAL}, "moved": LOCAL}).moved == [LOCAL, None]
    visits.update_one({}, {"$set": {"starts": LOCAL + timedelta(1)}, "$currentDate": {"booked": True}})
    assert visits.distinct("starts") == [LOCAL + timedelta(1)]
    for filter in ({"booked": LOCAL}, {"starts": {"$lt": INSTANT}}):
        with pytest.raises(zkv.CodecError, match="time zone"):
            visits.count_documents(filter)


def test_struct_says_it_by_its_constraint() -> None:
    visits = database(Shop()).collection("visits", StructVisit, times="utc")
    visits.insert_one(StructVisit(INSTANT, LOCAL))
    assert visits.find_one() == StructVisit(INSTANT, LOCAL)


def test_computed_time_is_of_its_source_s_kind(visits: Any) -> None:
    days = {name: {"$dateTrunc": {"date": f"${name}", "unit": "day"}} for name in ("booked", "starts")}
    [found] = visits.aggregate([{"$project": {"_id": 0, **days, "ends": {"$add": ["$starts", 3_600_000]}}}])
    assert found == {
        "booked": datetime(2026, 5, 1, tzinfo=UTC),
        "starts": datetime(2026, 5, 1),
        "ends": datetime(2026, 5, 1, 10),
    }


@pytest.mark.parametrize(("day", "count"), [("2026-01-01", 1), ("2026-05-02", 0)])
def test_text_beside_a_computed_time_is_a_time(visits: Any, day: str, count: int) -> None:
    month = {"$set": {"month": {"$dateTrunc": {"date": "$booked", "unit": "month"}}}}
    assert len(visits.aggregate([month, {"$match": {"month": {"$gte": day}}}]).to_list()) == count


@pytest.mark.parametrize(
    "test",
    [
        {"$lt": ["$starts", "$$NOW"]},
        {"$gt": ["$starts", "$booked"]},
        {"$lt": [{"$dateAdd": {"startDate": "$starts", "unit": "day", "amount": 1}}, "$$NOW"]},
        {"$gt": [{"$dateDiff": {"startDate": "$starts", "endDate": "$$NOW", "unit": "hour"}}, 1]},
        {"$subtract": ["$$NOW", "$starts"]},
    ],
)
def test_naive_time_meets_none_with_a_zone(visits: Any, test: Any) -> None:
    with naive():
        visits.count_documents({"$expr": test})
    with naive():
        visits.aggregate([{"$set": {"is_due": test}}])


def test_each_kind_is_compared_with_its_own(visits: Any) -> None:
    tests = [{"$ne": ["$booked", "$$NOW"]}, {"$eq": ["$starts", LOCAL]}, {"$in": ["$starts", "$moved"]}]
    assert visits.count_documents({"$expr": {"$and": tests}}) == 1


def test_clock_of_the_cluster_sets_and_expires_no_naive_time() -> None:
    shop = database(Shop())
    with naive():
        shop.collection("a", Login, times="naive").update_one({}, {"$currentDate": {"at": True}})
    with naive():
        shop.collection("b", Login, times="naive", indexes=[zkv.Index("at", expireAfterSeconds=3600)])
    visits = shop.collection("c", Visit, times="naive", indexes=[zkv.Index("booked", expireAfterSeconds=3600)])
    visits.ensure_indexes()
    assert "booked_1" in visits.raw.index_information()


def test_undeclared_ttl_index_takes_no_naive_time() -> None:
    shop = Shop()
    logins = database(shop).collection("logins", Login, times="naive")
    logins.insert_one(Login(LOCAL))
    database(shop).logins.create_index("at", expireAfterSeconds=3600)
    later = LOCAL.replace(year=2200)
    for write in (lambda: logins.insert_one(Login(later)), lambda: logins.update_one({}, {"$set": {"at": later}})):
        with pytest.raises(zkv.DocumentError, match=r"naive time for UTC.*drop_index"):
            write()
    assert logins.replace_one({}, Login(LOCAL)).matched_count == 1
    database(shop).collection("logins", Login, times="utc").insert_one(Login(later.replace(tzinfo=UTC)))
    database(shop).logins.drop_index("at_1")
    logins.insert_one(Login(later))


@pytest.mark.parametrize(("stored_s", "declared_s"), [(10**9, 3600), (3600, 10**9), (3600, None), (None, 3600)])
def test_changed_expiry_blocks_inserts_and_the_shorter_one_counts(stored_s: int | None, declared_s: int | None) -> None:
    shop = Shop()

    def logins(seconds: int | None) -> Any:
        index = zkv.Index("at") if seconds is None else zkv.Index("at", expireAfterSeconds=seconds)
        handle = of_app(shop).collection("logins", Login, times="utc", indexes=[index])
        handle._scope = handle._scope._replace(ttls=handle._declared.indexes.ttls_of("logins"))  # as an app does
        return handle

    old = logins(stored_s)
    old.insert_one(Login(datetime(2100, 1, 1, tzinfo=UTC)))
    old.update_one({}, {"$currentDate": {"at": True}})
    shop.wait(7200)
    assert logins(declared_s).find_one() is None
    with pytest.raises(zkv.DocumentError, match="zkv migrate", check=lambda error: error.code == 67):
        logins(declared_s).insert_one(Login(datetime(2100, 1, 1, tzinfo=UTC)))
