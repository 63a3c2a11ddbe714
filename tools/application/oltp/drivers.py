"""What the benchmark asks of a blocking library, and the libraries for documents."""

from abc import ABC, abstractmethod
from functools import cache, partial
from typing import Any

from pymongo import MongoClient
from pymongo.client_session import ClientSession
from pymongo.errors import PyMongoError

import zkv
from tools.application.oltp import transactions
from tools.application.oltp.data import Row
from tools.application.oltp.transactions import TRANSACTIONS, Database


class Driver(ABC):
    """A connection to a store. `attempts` counts the runs of all transactions, and a failure raises `errors`."""

    attempts = 0
    errors: type[Exception]

    @abstractmethod
    def __init__(self, address: str, timeout_s: float) -> None:
        """Connect for the life of the process."""

    @abstractmethod
    def run(self, name: str, arguments: tuple[Any, ...]) -> None:
        """Run a transaction, and repeat it after conflicts."""

    @abstractmethod
    def fill(self, table: str, rows: list[Row]) -> None:
        """Create a table with its indexes and rows."""

    @abstractmethod
    def rows(self, table: str) -> list[Row]:
        """Read a whole table."""


class _Collections(Driver):
    _collection: Database

    def fill(self, table: str, rows: list[Row]) -> None:
        transactions.run(transactions.fill(self._collection, table, rows))

    def rows(self, table: str) -> list[Row]:
        return list(self._collection(table).find({}))


class App(_Collections):
    """An app of zkv."""

    errors = zkv.ZkvError

    def __init__(self, address: str, timeout_s: float) -> None:
        self._app = zkv.App("oltp", address, timeout_s=timeout_s)
        self._collection = cache(self._app.collection)

    def run(self, name: str, arguments: tuple[Any, ...]) -> None:
        def attempt(txn: zkv.Transaction) -> None:
            self.attempts += 1
            transactions.run(TRANSACTIONS[name](lambda table: self._collection(table).within(txn), *arguments))

        self._app.transact(transactions.function_for(name, attempt))


class _InSession:
    """A collection of pymongo whose methods use a session."""

    def __init__(self, collection: object, session: ClientSession) -> None:
        self._collection = collection
        self._session = session

    def __getattr__(self, name: str) -> Any:
        return partial(getattr(self._collection, name), session=self._session)


class Pymongo(_Collections):
    """pymongo, which repeats a transaction for its own fixed time."""

    errors = PyMongoError

    def __init__(self, address: str, timeout_s: float) -> None:
        self._client = MongoClient[Any](address, w="majority")
        self._collection = cache(self._client.oltp.get_collection)

    def run(self, name: str, arguments: tuple[Any, ...]) -> None:
        def attempt(session: ClientSession) -> None:
            self.attempts += 1
            transactions.run(TRANSACTIONS[name](lambda table: _InSession(self._collection(table), session), *arguments))

        with self._client.start_session() as session:
            session.with_transaction(attempt)
