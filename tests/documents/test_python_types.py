"""pymongo's CodecOptions in the arguments and results of the Python client."""

from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from functools import partial
from types import SimpleNamespace
from typing import Any
from uuid import UUID

import bson
import pytest
from bson import SON, Binary, CodecOptions, DatetimeMS, Decimal128
from bson.binary import JAVA_LEGACY, STANDARD
from bson.codec_options import TypeCodec, TypeRegistry

import zkv
from tests.documents.store.change_streams import watch
from tests.documents.store.shop import Shop
from zkv.client.documents.blocking import Scope
from zkv.documents.python_types import PythonTypes

ID = UUID(int=0x0102030405060708090A)
ZONE = timezone(timedelta(hours=5))


class Decimals(TypeCodec):
    python_type, bson_type = Decimal, Decimal128
    transform_python, transform_bson = staticmethod(Decimal128), staticmethod(Decimal128.to_decimal)


def database(shop: Shop, options: Any) -> zkv.Database:
    def ask(request: Any, timeout_s: object = None) -> Any:
        return SimpleNamespace(result=partial(shop.memory.ask, request), error=lambda: None)

    return zkv.Database(Scope(ask, lambda: shop.client, PythonTypes(options)), "shop")


@pytest.mark.parametrize(
    ("options", "value"),
    [
        (CodecOptions(uuid_representation=STANDARD), ID),
        (CodecOptions(uuid_representation=JAVA_LEGACY), ID),
        (CodecOptions(tz_aware=True), datetime(2026, 5, 1, tzinfo=UTC)),
        (CodecOptions(tz_aware=True, tzinfo=ZONE), datetime(2026, 5, 1, tzinfo=ZONE)),
        (CodecOptions(type_registry=TypeRegistry([Decimals()])), Decimal("1.10")),
    ],
)
def test_each_method_takes_and_returns_the_type(options: Any, value: object) -> None:
    shop, own, full = Shop(), {"_id": value}, {"_id": value, "all": [value]}
    users = database(shop, options).users
    name = users.create_index("all", partialFilterExpression={"all": value})
    assert users.index_information()[name]["partialFilterExpression"] == {"all": value}
    stream = watch(shop)
    assert users.insert_one(full).inserted_id == value
    assert bson.decode(shop.run(stream.next_batch(1, wait_ms=100))[0], options)["fullDocument"] == full
    assert users.find({"all": {"$in": [value]}}).to_list() == [users.find_one(own)] == [full]
    assert users.find_one(own, {"all": {"$elemMatch": {"$eq": value}}}) == full
    assert [*map(str, users.distinct("all", own))] == [str(value)]
    assert users.aggregate([{"$match": own}, {"$project": {"all": [value]}}]).to_list() == [full]
    for duplicate in (users.insert_one, lambda own: users.find_one_and_update({"no": 1}, {"$set": own}, upsert=True)):
        with pytest.raises(zkv.DocumentError, match="E11000") as raised:
            duplicate(own)
        assert raised.value.details["keyValue"] == own
    assert users.update_many(own, {"$set": {"all.$[one]": 1}}, array_filters=[{"one": value}]).modified_count == 1
    assert users.find_one_and_update(own, {"$set": {"all": [value]}}, return_document=True) == full
    assert database(shop, options).transact(lambda inner: inner.users.find_one_and_delete(own)) == full
    assert users.replace_one(own, full, upsert=True).upserted_id == value
    assert users.count_documents(own) == users.delete_one(own).deleted_count == 1


@pytest.mark.parametrize("options", [None, CodecOptions(tz_aware=True)])
def test_uuid_without_a_representation_is_refused_with_the_option(options: Any) -> None:
    users = database(Shop(), options).users
    with pytest.raises(zkv.DocumentError, match=r"client.documents\(name, codec_options="):
        users.insert_one({"_id": ID})
    users.insert_one({"_id": Binary.from_uuid(ID)})
    assert users.distinct("_id") == [Binary.from_uuid(ID)]


@pytest.mark.parametrize(
    "options", [CodecOptions(SON), CodecOptions(unicode_decode_error_handler="ignore"), {"tz_aware": True}]
)
def test_other_options_are_refused(options: Any) -> None:
    with pytest.raises(zkv.DocumentError, match="codec_options"):
        PythonTypes(options)


def test_result_that_cannot_be_decoded_does_not_deny_its_write() -> None:
    users = database(Shop(), CodecOptions()).users
    users.insert_one({"at": DatetimeMS(2**60)})
    with pytest.raises(zkv.DocumentError, match="cannot be decoded") as raised:
        users.find_one_and_delete({})
    assert (raised.value.effect, users.count_documents({})) == ("unknown", 0)
