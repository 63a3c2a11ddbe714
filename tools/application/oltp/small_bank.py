"""SmallBank on an AsyncApp: six short transactions on the savings and checking accounts of customers.

A quarter of the choices fall on 100 customers. Each transaction finds its customers by a unique name. An account also
has the sum of the money that has entered the bank through it, so that the total can be checked.
"""

from random import Random
from typing import Any, Final

import zkv
from tools.application.oltp.data import Call, Data, RolledBack, Tables

_MIX: Final = {"amalgamate": 15, "balance": 15, "deposit": 15, "send": 25, "save": 15, "write_check": 15}  # percent
_HOT: Final = 100


def tables(data: Data) -> Tables:
    """Return the first rows."""
    numbers = range(data.accounts)
    return {
        "holder": [{"_id": number, "name": f"holder{number}"} for number in numbers],
        "savings": [{"_id": number, "balance": 10_000, "entered": 10_000} for number in numbers],
        "checking": [{"_id": number, "balance": 10_000, "entered": 10_000} for number in numbers],
    }


def call(data: Data, rng: Random) -> Call:
    """Choose the next transaction. Its arguments are the names of two customers, and an amount."""
    first, second = rng.sample(range(_HOT if rng.random() < 0.25 else data.accounts), 2)
    return rng.choices([*_MIX], [*_MIX.values()])[0], (f"holder{first}", f"holder{second}", rng.randint(1, 500))


class SmallBank:
    """One caller. `attempts` counts the runs of all its transactions."""

    errors = zkv.ZkvError

    def __init__(self, app: zkv.AsyncApp) -> None:
        self.attempts = 0
        self._app = app
        self._collections: dict[str, Any] = {name: app.collection(name) for name in ("holder", "savings", "checking")}

    async def run(self, name: str, arguments: tuple[Any, ...]) -> None:
        """Run a transaction."""
        self._first, self._second, self._amount = arguments
        await self._app.transact(getattr(self, f"_{name}"))

    async def _begin(self, txn: zkv.AsyncTransaction) -> Any:
        """Begin an attempt, and return the id of the first customer."""
        self.attempts += 1
        self._txn = txn
        return await self._id_of(self._first)

    async def _id_of(self, name: str) -> Any:
        return (await self._collections["holder"].within(self._txn).find_one({"name": name}))["_id"]

    async def _read(self, table: str, holder: int) -> Any:
        return (await self._collections[table].within(self._txn).find_one({"_id": holder}))["balance"]

    async def _add(self, table: str, holder: int, **amounts: int) -> None:
        await self._collections[table].within(self._txn).update_one({"_id": holder}, {"$inc": amounts})

    async def _amalgamate(self, txn: zkv.AsyncTransaction) -> None:
        giver, taker = await self._begin(txn), await self._id_of(self._second)
        savings, checking = await self._read("savings", giver), await self._read("checking", giver)
        await self._add("savings", giver, balance=-savings)
        await self._add("checking", giver, balance=-checking)
        await self._add("checking", taker, balance=savings + checking)

    async def _balance(self, txn: zkv.AsyncTransaction) -> object:
        holder = await self._begin(txn)
        return await self._read("savings", holder) + await self._read("checking", holder)

    async def _deposit(self, txn: zkv.AsyncTransaction) -> None:
        await self._add("checking", await self._begin(txn), balance=self._amount, entered=self._amount)

    async def _send(self, txn: zkv.AsyncTransaction) -> None:
        giver, taker = await self._begin(txn), await self._id_of(self._second)
        if await self._read("checking", giver) < self._amount:
            raise RolledBack
        await self._add("checking", giver, balance=-self._amount)
        await self._add("checking", taker, balance=self._amount)

    async def _save(self, txn: zkv.AsyncTransaction) -> None:
        await self._add("savings", await self._begin(txn), balance=self._amount, entered=self._amount)

    async def _write_check(self, txn: zkv.AsyncTransaction) -> None:
        holder = await self._begin(txn)
        total = await self._read("savings", holder) + await self._read("checking", holder)
        amount = self._amount + (100 if total < self._amount else 0)  # with a fee for an overdraft
        await self._add("checking", holder, balance=-amount, entered=-amount)
