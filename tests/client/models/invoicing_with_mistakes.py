"""A program for type checkers; it does not run. Each line that ends with "mistake" has one, and no other line has."""

from dataclasses import dataclass
from typing import Any, assert_type

import zkv
from zkv.documents.methods import DeleteResult, InsertManyResult, InsertOneResult, UpdateResult


@dataclass
class Invoice:
    id: int
    total: int = 0


@dataclass
class Total:
    sum: int


invoices = zkv.App("billing").collection("invoices", Invoice)
async_invoices = zkv.AsyncApp("billing").collection("invoices", Invoice)
PAY = {"$set": {"total": 0}}


async def mistakes() -> None:
    invoices.insert_one("text")  # mistake
    await async_invoices.replace_one({}, {"total": 1})  # mistake
    if one := invoices.find_one({}):
        print(one.totl)  # mistake
    if other := await async_invoices.find_one_and_update({}, PAY):
        print(other.totl)  # mistake


def all_methods(txn: zkv.Transaction) -> None:
    assert_type(invoices.insert_one(Invoice(1)), InsertOneResult)
    assert_type(invoices.insert_many([Invoice(1)], ordered=False), InsertManyResult)
    assert_type(invoices.find().sort("total").to_list(), list[Invoice])
    assert_type(invoices.find_one(), Invoice | None)
    assert_type(invoices.within(txn).find_one({}, sort="total"), Invoice | None)
    assert_type(invoices.update_one({}, PAY), UpdateResult)
    assert_type(invoices.update_many({}, PAY), UpdateResult)
    assert_type(invoices.replace_one({}, Invoice(1), upsert=True), UpdateResult)
    assert_type(invoices.delete_one({}), DeleteResult)
    assert_type(invoices.delete_many({}), DeleteResult)
    assert_type(invoices.find_one_and_update({}, PAY), Invoice | None)
    assert_type(invoices.find_one_and_delete({}), Invoice | None)
    assert_type(invoices.count_documents({}), int)
    assert_type(invoices.distinct("total"), list[Any])
    assert_type(invoices.aggregate([{"$limit": 1}]).to_list(), list[dict[str, Any]])
    assert_type(next(invoices.within(txn).aggregate([], into=Total)), Total)
    assert_type(invoices.ensure_indexes(), None)
    assert_type(invoices.drop(), None)


async def all_async_methods(txn: zkv.AsyncTransaction) -> None:
    assert_type(await async_invoices.insert_one(Invoice(1)), InsertOneResult)
    assert_type(await async_invoices.insert_many([Invoice(1)], ordered=False), InsertManyResult)
    assert_type(await async_invoices.find().sort("total").to_list(), list[Invoice])
    assert_type(await async_invoices.find_one(), Invoice | None)
    assert_type(await async_invoices.within(txn).find_one({}, sort="total"), Invoice | None)
    assert_type(await async_invoices.update_one({}, PAY), UpdateResult)
    assert_type(await async_invoices.update_many({}, PAY), UpdateResult)
    assert_type(await async_invoices.replace_one({}, Invoice(1), upsert=True), UpdateResult)
    assert_type(await async_invoices.delete_one({}), DeleteResult)
    assert_type(await async_invoices.delete_many({}), DeleteResult)
    assert_type(await async_invoices.find_one_and_update({}, PAY), Invoice | None)
    assert_type(await async_invoices.find_one_and_delete({}), Invoice | None)
    assert_type(await async_invoices.count_documents({}), int)
    assert_type(await async_invoices.distinct("total"), list[Any])
    assert_type(await async_invoices.aggregate([{"$limit": 1}]).to_list(), list[dict[str, Any]])
    assert_type(await anext(await async_invoices.aggregate([], into=Total)), Total)
    assert_type(await async_invoices.ensure_indexes(), None)
    assert_type(await async_invoices.drop(), None)
