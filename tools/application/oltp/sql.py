"""TPC-B and TPC-C on PostgreSQL. psycopg is imported at its first use, so that the other drivers run without it."""

import importlib
import itertools
import random
import time
from typing import Any, Final

from tools.application.oltp.data import INDEXES, ITEMS, RolledBack, Row, Wanted, restocked
from tools.application.oltp.drivers import Driver

_CONFLICTS: Final = ("40001", "40P01")  # a failure of serialization, and a deadlock
_OF_ORDER: Final = "WHERE district = %s AND number = %s"


class Postgres(Driver):
    """PostgreSQL with its default isolation, and with row locks where they are needed."""

    isolation = "read committed"

    def __init__(self, address: str, timeout_s: float) -> None:
        psycopg = importlib.import_module("psycopg")
        self.errors = psycopg.OperationalError
        self._connection = psycopg.connect(address, autocommit=True)
        self._timeout_s = timeout_s
        self._sql(f"SET default_transaction_isolation = '{self.isolation}'")

    def _sql(self, query: str, *arguments: object) -> Any:
        return self._connection.execute(query, arguments)

    def _one(self, query: str, *arguments: object) -> Any:
        return self._connection.execute(query, arguments).fetchone()

    def run(self, name: str, arguments: tuple[Any, ...]) -> None:
        end_s = time.monotonic() + self._timeout_s
        for attempt in itertools.count(1):
            self.attempts += 1
            try:
                with self._connection.transaction():
                    getattr(self, f"_{name}")(*arguments)
                return
            except self.errors as error:
                if getattr(error, "sqlstate", None) not in _CONFLICTS or time.monotonic() > end_s:
                    raise
            time.sleep(random.random() * min(2**attempt, 250) / 1e3)

    def fill(self, table: str, rows: list[Row]) -> None:
        if table == "orders":
            lines = []
            for order in rows:
                key = {"district": order["district"], "number": order["number"]}
                lines += [key | line for line in order.pop("lines")]
            self.fill("line", lines)
            self._sql("CREATE INDEX ON line (district, number)")
        columns = [f"{name} {'text' if isinstance(value, str) else 'bigint'}" for name, value in rows[0].items()]
        if "_id" in rows[0]:
            columns.append("PRIMARY KEY (_id)")
        self._sql(f"CREATE TABLE {table} ({', '.join(columns)})")
        with self._connection.cursor().copy(f"COPY {table} FROM STDIN") as copy:
            for row in rows:
                copy.write_row([*row.values()])
        for place, fields in enumerate(INDEXES.get(table, [])):
            self._sql(f"CREATE {'' if place else 'UNIQUE'} INDEX ON {table} ({', '.join(fields)})")
        self._sql(f"VACUUM ANALYZE {table}")

    def rows(self, table: str) -> list[Row]:
        lines = "(SELECT json_agg(l) FROM line l WHERE (l.district, l.number) = (t.district, t.number)) AS lines"
        columns = f"*, {lines}" if table == "orders" else "*"
        return [row for (row,) in self._sql(f"SELECT to_json(r) FROM (SELECT {columns} FROM {table} t) r")]

    def _tpcb(self, account: int, teller: int, branch: int, delta: int) -> object:
        self._sql("UPDATE account SET balance = balance + %s WHERE _id = %s", delta, account)
        (balance,) = self._one("SELECT balance FROM account WHERE _id = %s", account)
        self._sql("UPDATE teller SET balance = balance + %s WHERE _id = %s", delta, teller)
        self._sql("UPDATE branch SET balance = balance + %s WHERE _id = %s", delta, branch)
        self._sql("INSERT INTO ledger VALUES (%s, %s, %s, %s)", account, teller, branch, delta)
        return balance

    def _new_order(self, district: int, customer: int, wanted: Wanted) -> object:
        (tax,) = self._one("SELECT tax FROM warehouse WHERE _id = %s", district // 10)
        query = "UPDATE district SET next = next + 1 WHERE _id = %s RETURNING next - 1, tax"
        number, local_tax = self._one(query, district)
        (discount,) = self._one("SELECT discount FROM customer WHERE _id = %s", customer)
        items = self._sql("SELECT * FROM item WHERE _id = ANY(%s)", [item for item, _, _ in wanted])
        prices = {row[0]: row[1] for row in items}
        if len(prices) < len(wanted):
            raise RolledBack
        query = "SELECT _id, quantity, data FROM stock WHERE _id = ANY(%s) ORDER BY _id FOR UPDATE"
        stocks = {row[0]: row for row in self._sql(query, [stock for _, stock, _ in wanted])}
        lines = []
        for item, stock, sold in wanted:
            _, quantity, data = stocks[stock]
            query = "UPDATE stock SET quantity = %s, ytd = ytd + %s, sales = sales + 1 WHERE _id = %s"
            self._sql(query, restocked(quantity, sold), sold, stock)
            lines.append((district, number, item, sold, sold * prices[item], data[:24]))
        self._sql("INSERT INTO orders VALUES (%s, %s, %s, 0)", district, number, customer)
        places = ", ".join(["(%s, %s, %s, %s, %s, %s, 0)"] * len(lines))
        self._sql(f"INSERT INTO line VALUES {places}", *itertools.chain(*lines))
        self._sql("INSERT INTO new_order VALUES (%s, %s)", district, number)
        return sum(line[4] for line in lines) * (100 - discount) * (100 + tax + local_tax)

    def _customer(self, district: int, name_or_id: str | int) -> Any:
        select = "SELECT _id, balance, * FROM customer"
        if isinstance(name_or_id, int):
            return self._one(f"{select} WHERE _id = %s", name_or_id)
        found = self._sql(f"{select} WHERE district = %s AND last = %s ORDER BY first", district, name_or_id).fetchall()
        return found[(len(found) - 1) // 2]

    def _payment(self, district: int, home: int, name_or_id: str | int, amount: int) -> None:
        change = "SET ytd = ytd + %s WHERE _id = %s RETURNING address"
        (first,) = self._one(f"UPDATE warehouse {change}", amount, district // 10)
        (second,) = self._one(f"UPDATE district {change}", amount, district)
        customer = self._customer(home, name_or_id)[0]
        note = "data = CASE bad WHEN 1 THEN left(%s || data, 500) ELSE data END"
        query = f"UPDATE customer SET balance = balance - %s, paid = paid + %s, {note} WHERE _id = %s"
        self._sql(query, amount, amount, f"{district} {amount} ", customer)
        self._sql("INSERT INTO history VALUES (%s, %s, %s, %s)", customer, district, amount, first[:10] + second[:10])

    def _order_status(self, district: int, name_or_id: str | int) -> object:
        customer, balance, *_ = self._customer(district, name_or_id)
        query = "SELECT number, carrier FROM orders WHERE customer = %s ORDER BY number DESC LIMIT 1"
        number, carrier = self._one(query, customer)
        return balance, carrier, self._sql(f"SELECT * FROM line {_OF_ORDER}", district, number).fetchall()

    def _delivery(self, warehouse: int, carrier: int) -> None:
        oldest = "SELECT number FROM new_order WHERE district = %s ORDER BY 1 LIMIT 1 FOR UPDATE"
        take = f"DELETE FROM new_order WHERE district = %s AND number = ({oldest}) RETURNING district, number"
        for district in range(10 * warehouse, 10 * warehouse + 10):
            if key := self._one(take, district, district):
                (customer,) = self._one(f"UPDATE orders SET carrier = %s {_OF_ORDER} RETURNING customer", carrier, *key)
                lines = self._sql(f"UPDATE line SET done = 1 {_OF_ORDER} RETURNING amount", *key)
                total = sum(amount for (amount,) in lines)
                self._sql("UPDATE customer SET balance = balance + %s WHERE _id = %s", total, customer)

    def _stock_level(self, district: int, threshold: int) -> object:
        (end,) = self._one("SELECT next FROM district WHERE _id = %s", district)
        stocks = "SELECT %s + item FROM line WHERE district = %s AND number >= %s AND number < %s"
        query = f"SELECT count(*) FROM stock WHERE _id = ANY(ARRAY({stocks})) AND quantity < %s"
        return self._one(query, district // 10 * ITEMS, district, end - 20, end, threshold)[0]


class Serializable(Postgres):
    """PostgreSQL with the isolation of zkv."""

    isolation = "serializable"
