"""Pairs of reads between which another transaction commits. No attempt may see one before it and one after it."""

from collections.abc import Callable
from typing import Any

import zkv

Read = Callable[[zkv.Collection], Any]

READS: dict[str, Read] = {
    "changed by id": lambda users: users.find_one({"_id": 1})["money"],
    "changed by index": lambda users: users.find_one({"name": "bob"})["money"],
    "changed by range": lambda users: users.find({"_id": {"$gt": 1.5, "$lt": 2.5}}).to_list(),
    "deleted by id": lambda users: users.find_one({"_id": 3}),
    "deleted by index": lambda users: users.find_one({"name": "cy"}),
    "inserted by id": lambda users: users.find_one({"_id": 4}),
    "inserted by scan": lambda users: users.count_documents({"is_new": True}),
    "deleted by range": lambda users: users.find({"_id": {"$gt": 2.5, "$lt": 3.5}}).to_list(),
    "unmatched update": lambda users: users.update_one({"_id": 3}, {"$set": {"name": "cy"}}).matched_count,
}
PAIRS = [("changed by id", name) for name in list(READS)[1:]] + [(name, "changed by id") for name in list(READS)[1:]]
PAIRS += [("inserted by id", "deleted by id"), ("inserted by scan", "deleted by index")]


def check_attempts(transact: Callable[..., Any], users: zkv.Collection, names: tuple[str, str]) -> None:
    """Commit a change between the two reads of the first attempt. Only the second attempt may get both results."""
    users.create_index("name", unique=True)
    users.insert_many([{"_id": n, "name": name, "money": 10} for n, name in enumerate(["ada", "bob", "cy"], 1)])
    first, second = READS[names[0]], READS[names[1]]
    attempts: list[list[Any]] = []

    def change(txn: zkv.Transaction) -> None:
        users.within(txn).update_one({"_id": 1}, {"$inc": {"money": -5}})
        users.within(txn).update_one({"_id": 2}, {"$inc": {"money": 5}})
        users.within(txn).delete_one({"_id": 3})
        users.within(txn).insert_one({"_id": 4, "name": "zoe", "is_new": True})

    def read_both(txn: zkv.Transaction) -> None:
        attempts.append([first(users.within(txn))])
        if len(attempts) == 1:
            with zkv.outside_transaction():
                transact(change)
        attempts[-1].append(second(users.within(txn)))

    before = first(users)
    transact(read_both)
    assert attempts == [[before], [first(users), second(users)]]
