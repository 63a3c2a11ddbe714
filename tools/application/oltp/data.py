"""The first rows of TPC-B and TPC-C, and the arguments of their transactions.

Money is in cents. District 13 is in warehouse 1. The stock of an item has the id `warehouse * ITEMS + item`.
"""

from collections import defaultdict
from random import Random
from typing import Any, Final

BRANCHES: Final = 8
WAREHOUSES: Final = 2
ITEMS: Final = 10_000
MIX: Final = {"new_order": 45, "payment": 43, "order_status": 4, "delivery": 4, "stock_level": 4}  # percent
BANK_LOADS: Final = ("tpcb", "tpcb_hot")
SHOP_LOADS: Final = (*MIX, "mix")
INDEXES: Final = {  # the first index of each table is unique
    "customer": [["district", "last", "first"]],
    "orders": [["district", "number"], ["customer", "number"]],
    "new_order": [["district", "number"]],
}

Row = dict[str, Any]
Tables = dict[str, list[Row]]
Call = tuple[str, tuple[Any, ...]]  # the name of a transaction, and its arguments
Wanted = list[tuple[int, int, int]]  # the item, stock and quantity of each line of an order


class RolledBack(Exception):
    """A transaction ends without an effect, as its specification demands."""


def restocked(quantity: int, sold: int) -> int:
    """Return the quantity of a stock after a sale."""
    return quantity - sold + (91 if quantity - sold < 10 else 0)


class Data:
    """The data of a run. `shrink`, from 1 to 10, divides the numbers of accounts, items and customers."""

    def __init__(self, shrink: int, warehouses: int = WAREHOUSES) -> None:
        self.warehouses = warehouses
        self.accounts = 20_000 // shrink
        self.items = ITEMS // shrink
        self.customers = 300 // shrink  # of each district

    def bank(self) -> Tables:
        """Return the tables of TPC-B."""
        return {
            "branch": [{"_id": number, "balance": 0, "filler": " " * 88} for number in range(BRANCHES)],
            "teller": [{"_id": number, "balance": 0, "filler": " " * 84} for number in range(10 * BRANCHES)],
            "account": [{"_id": number, "balance": 0, "filler": " " * 84} for number in range(self.accounts)],
            "ledger": [{"account": 0, "teller": 0, "branch": 0, "delta": 0}],
        }

    def shop(self) -> Tables:
        """Return the tables of TPC-C. Each customer has one order, and a third of the orders are delivered."""
        rng, tables = Random(1), defaultdict[str, list[Row]](list)
        for item in range(self.items):
            tables["item"].append({"_id": item, "price": rng.randint(100, 10_000), "data": _text(rng, 60)})
        for warehouse in range(self.warehouses):
            tables["warehouse"].append({"_id": warehouse, "tax": 7, "ytd": 0, "address": _text(rng, 70)})
            for item in range(self.items):
                stock: Row = {"_id": warehouse * ITEMS + item, "quantity": rng.randint(10, 100)}
                tables["stock"].append(stock | {"ytd": 0, "sales": 0, "data": _text(rng, 280)})
        tables["history"].append({"customer": 0, "district": 0, "amount": 0, "data": ""})
        for district in range(10 * self.warehouses):
            address = _text(rng, 70)
            tables["district"].append({"_id": district, "tax": 5, "ytd": 0, "next": self.customers, "address": address})
            for number in range(self.customers):
                self._add_customer(tables, district, number, rng)
        return tables

    def _add_customer(self, tables: Tables, district: int, number: int, rng: Random) -> None:
        customer, done = district * self.customers + number, int(number < self.customers // 3)
        names = {"_id": customer, "district": district, "last": f"name{number // 3}", "first": _text(rng, 12)}
        credit = {"discount": 3, "bad": int(number % 10 == 0), "balance": 0, "paid": 0, "data": _text(rng, 400)}
        tables["customer"].append(names | credit)
        lines = [
            {"item": item, "quantity": 0, "amount": 0 if done else 500, "info": _text(rng, 24), "done": done}
            for item in rng.sample(range(self.items), rng.randint(5, 15))
        ]
        key: Row = {"district": district, "number": number}
        tables["orders"].append(key | {"customer": customer, "carrier": done, "lines": lines})
        if not done:
            tables["new_order"].append(key)

    def call(self, load: str, rng: Random) -> Call:
        """Choose the next transaction of a load."""
        if load in BANK_LOADS:
            branches = BRANCHES if load == "tpcb" else 1
            account, teller, branch = map(rng.randrange, (self.accounts, 10 * branches, branches))
            return "tpcb", (account, teller, branch, rng.randint(-5_000, 5_000))
        name = rng.choices([*MIX], [*MIX.values()])[0] if load == "mix" else load
        district = rng.randrange(10 * self.warehouses)
        warehouse = district // 10
        if name == "new_order":
            return name, (district, self._customer_id(district, rng), self._wanted(warehouse, rng))
        if name == "payment":
            home = 10 * self._other(warehouse) + rng.randrange(10) if rng.random() < 0.15 else district
            return name, (district, home, self._name_or_id(home, rng), rng.randint(100, 500_000))
        if name == "order_status":
            return name, (district, self._name_or_id(district, rng))
        if name == "delivery":
            return name, (warehouse, rng.randint(1, 10))
        return name, (district, rng.randint(10, 20))

    def _wanted(self, warehouse: int, rng: Random) -> Wanted:
        wanted = []
        for item in {_skewed(rng, 1023, self.items) for _ in range(rng.randint(5, 15))}:
            supplier = self._other(warehouse) if rng.random() < 0.01 else warehouse
            wanted.append((item, supplier * ITEMS + item, rng.randint(1, 10)))
        if rng.random() < 0.01:
            wanted.append((ITEMS, 0, 1))  # an unknown item
        return wanted

    def _other(self, warehouse: int) -> int:
        return (warehouse + 1) % self.warehouses

    def _customer_id(self, district: int, rng: Random) -> int:
        return district * self.customers + _skewed(rng, 127, self.customers)

    def _name_or_id(self, district: int, rng: Random) -> str | int:
        if rng.random() < 0.6:
            return f"name{_skewed(rng, 31, self.customers // 3)}"
        return self._customer_id(district, rng)


def _text(rng: Random, size: int) -> str:
    return rng.randbytes(size // 2).hex()


def _skewed(rng: Random, mask: int, count: int) -> int:
    return (rng.randint(0, mask) | rng.randrange(count)) % count
