"""Transactions that move rows out of tables, which a test then drops."""

import itertools

import zkv
from zkv.client.transactions.blocking import Transaction

PAID = b"paid"


def move(client: zkv.Client, key: bytes, source: str, target: str) -> None:
    """Move a row. The commit record lies in the table that was created first."""

    def write(txn: Transaction) -> None:
        txn.delete(key, table=source)
        txn.put(key, PAID, table=target)

    client.transact(write)


class Moves:
    """Moves new rows to the latest target table, and records what the callers were told."""

    def __init__(self, client: zkv.Client) -> None:
        self._client = client
        self._numbers = itertools.count()
        self._targets: list[str] = []
        self.acknowledged: list[bytes] = []
        self.unknown: list[bytes] = []

    def create_source(self, source: str) -> None:
        """Create the table, and then a new target, so that the source has the commit records."""
        self._client.create_table(source, shards=2)
        target = f"final{len(self._targets)}"
        self._client.create_table(target, shards=1)
        self._targets.append(target)

    def from_table(self, source: str) -> None:
        """Put a row into the source, and move it. Each call must succeed."""
        self._put_and_move(self._new_key(), source)

    def from_table_that_may_be_dropped(self, source: str) -> None:
        """As `from_table`, but a drop may end the call."""
        key = self._new_key()
        try:
            self._put_and_move(key, source)
        except (zkv.NoSuchTable, zkv.Unavailable, zkv.Conflict) as error:
            if error.effect != "none":
                self.unknown.append(key)

    def check(self) -> None:
        """The targets have each acknowledged row, and no row whose move was reported to have no effect."""
        found = {key: value for target in self._targets for key, value in self._client.scan(table=target)}
        assert [key for key in self.acknowledged if found.get(key) != PAID] == []
        assert found.keys() - {*self.acknowledged, *self.unknown} == set()

    def _new_key(self) -> bytes:
        return b"order%d" % next(self._numbers)

    def _put_and_move(self, key: bytes, source: str) -> None:
        self._client.put(key, PAID, table=source)
        move(self._client, key, source, self._targets[-1])
        self.acknowledged.append(key)
