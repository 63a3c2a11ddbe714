"""A small part of the load that uses the store as applications do: with transfers, locks and rows with a TTL.

A bank has accounts in several shards of both tables, and is used for half a minute. An account is a row with its
entries, so it shows which transfers have taken effect. `application_checks` has the records and the checks.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from random import Random

import msgspec

import zkv
from zkv.client.transactions.aio import AsyncTransaction
from zkv.client.transactions.blocking import Transaction
from zkv.errors import ConditionFailed, Effect, ZkvError
from zkv.lab.chaos.application_checks import Record, Statement, Transfer
from zkv.testing.checkers.expiry import ExpiringRow, Hold, RowRead
from zkv.testing.history_file import now_ns

_BANK_NS = 30 * 10**9
_ACCOUNTS = (b"a", b"r2", b"r5", b"t")  # prefixes of keys; each is in another shard of the range table
_STATEMENTS = 0.25  # the share of the transactions that only read all accounts
_OPERATIONS = 150  # the main load sends so many operations for each step of a task here
_TIMEOUTS_S = (0.5, 5.0)
_LOCK = b"lock"
_LOCK_TTL_S = (1.0, 3.0)
_LOCK_WAIT_S = 1.5
_ROWS = 8  # so many rows with a TTL are in use at a time
_ROW_PREFIXES = (b"b", b"d")  # a fault may split the range table between them
_ROW_TTL_S = (0.5, 3.0)
_READS_AT = (0.5, 0.95, 1.05, 1.5, 3.0, 6.0, 12.0)  # a row is read at these multiples of its TTL
_FINAL_TIMEOUT_S = 30.0

Account = tuple[str, bytes]  # table, key
_records = msgspec.json.Decoder(Record)
_entries = msgspec.json.Decoder(dict[str, int])


def accounts_of(tables: Sequence[str], bank: int) -> list[Account]:
    """Return the table and key of each account of the bank with this number: four accounts in each table."""
    return [(table, prefix + b"-account-%05d" % bank) for table in tables for prefix in _ACCOUNTS]


class ApplicationLoad:
    """The tasks that transfer, lock and write rows with a TTL in one load process, until `stopping` is set.

    `rate_per_s` is the rate of the main load, from which their pace follows. `records` has their results.
    """

    def __init__(
        self,
        name: str,
        client: zkv.AsyncClient,
        tables: Sequence[str],
        rng: Random,
        *,
        began_ns: int,
        rate_per_s: float,
        stopping: asyncio.Event,
    ) -> None:
        self.records: list[Record] = []
        self._name = name
        self._client = client
        self._tables = tables
        self._rng = rng
        self._began_ns = began_ns
        self._pause_s = _OPERATIONS / rate_per_s
        self._stopping = stopping
        self._names = 0

    def tasks(self) -> list[Coroutine[None, None, None]]:
        """Return coroutines for the caller to run: one for transfers, one for locks, several for TTL rows."""
        steps = [self._use_bank, self._use_lock, *[self._use_row] * _ROWS]
        return [self._repeat(step) for step in steps]

    async def _repeat(self, step: Callable[[], Awaitable[None]]) -> None:
        while not self._stopping.is_set():
            await step()
            await self._pause(self._rng.expovariate(1.0) * self._pause_s)

    async def _pause(self, seconds: float) -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(self._stopping.wait(), max(0.0, seconds))

    def _new_name(self) -> str:
        self._names += 1
        return f"{self._name}.{self._names}"

    async def _use_bank(self) -> None:
        began_ns, timeout_s = now_ns(), self._rng.choice(_TIMEOUTS_S)
        bank = (began_ns - self._began_ns) // _BANK_NS
        accounts = accounts_of(self._tables, bank)
        if self._rng.random() < _STATEMENTS:
            with suppress(ZkvError):
                read = await self._client.transact(lambda txn: _read(txn, accounts), timeout_s=timeout_s)
                self.records.append(Statement(bank, began_ns, now_ns(), read))
            return
        name, amount = self._new_name(), self._rng.randrange(1, 100)
        changes = dict(zip(self._rng.sample(accounts, 2), (amount, -amount), strict=True))

        async def transfer(txn: AsyncTransaction) -> None:
            for (table, key), entries in zip(changes, await _read(txn, list(changes)), strict=True):
                txn.put(key, msgspec.json.encode(entries | {name: changes[table, key]}), table=table)

        effect = await _effect_of(self._client.transact(transfer, timeout_s=timeout_s))
        self.records.append(Transfer(name, bank, began_ns, now_ns(), effect))

    async def _use_lock(self) -> None:
        """Try to take a lock, and record the hold. Do nothing more if the lock is not acquired.

        The holder writes under the lock's protection, sometimes renews the lock, and then releases it or lets it
        expire.
        """
        rng, table = self._rng, self._rng.choice(self._tables)
        ttl_s, began_ns = round(rng.uniform(*_LOCK_TTL_S), 3), now_ns()
        lock = self._client.lock(_LOCK, ttl_s=ttl_s, wait_s=_LOCK_WAIT_S, table=table)
        with suppress(ZkvError):
            await lock.acquire()
        if lock.token is None:
            return
        hold = Hold(table, lock.token, round(ttl_s * 1_000), began_ns, now_ns())
        self.records.append(hold)
        await self._write_protected(hold)
        await self._pause(rng.random() * ttl_s)
        if rng.random() < 0.5:
            await _confirm(hold, lock.extend())
            await self._pause(rng.random() * ttl_s)
        if rng.random() < 0.8:
            await _confirm(hold, lock.release())
        else:
            hold.is_abandoned = True

    async def _write_protected(self, hold: Hold) -> None:
        """Write the fencing token to the row that the lock protects, in a transaction that requires the lock.

        `hold` records the replaced token, or the time at which the lock was found lost. Any other ZkvError is ignored.
        """
        key, table = f"protected-by-{hold.lock}", next(name for name in self._tables if name != hold.lock)

        async def write(txn: AsyncTransaction) -> int:
            replaced = int(await txn.get(key, table=table) or 0)
            txn.check(_LOCK, version=hold.token, table=hold.lock)
            txn.put(key, str(hold.token), table=table)
            return replaced

        try:
            hold.replaced = await self._client.transact(write, timeout_s=self._rng.choice(_TIMEOUTS_S))
        except ConditionFailed:
            hold.lost_ns = now_ns()
        except ZkvError:
            return

    async def _use_row(self) -> None:
        """Write a row with a TTL, and read it before and after its expiry."""
        rng, table = self._rng, self._rng.choice(self._tables)
        key, ttl_s = rng.choice(_ROW_PREFIXES) + self._new_name().encode(), round(rng.uniform(*_ROW_TTL_S), 3)
        began_ns, reads = now_ns(), list[RowRead]()
        put = self._client.put(key, b"", table=table, ttl_s=ttl_s, timeout_s=rng.choice(_TIMEOUTS_S))
        effect = await _effect_of(put)
        self.records.append(ExpiringRow(f"{table}/{key.decode()}", round(ttl_s * 1_000), began_ns, effect, reads))
        for part in _READS_AT:
            await self._pause(part * ttl_s - (now_ns() - began_ns) / 1e9)
            if self._stopping.is_set():
                return
            asked_ns = now_ns()
            with suppress(ZkvError):
                found = await self._client.get(key, table=table, timeout_s=rng.choice(_TIMEOUTS_S)) is not None
                reads.append(RowRead(asked_ns, now_ns(), found))


async def _read(txn: AsyncTransaction, accounts: Sequence[Account]) -> list[dict[str, int]]:
    rows = await asyncio.gather(*(txn.get(key, table=table) for table, key in accounts))
    return [_entries.decode(row or b"{}") for row in rows]


async def _effect_of(call: Awaitable[int | None]) -> Effect:
    try:
        await call
    except ZkvError as error:
        return error.effect
    return "done"


async def _confirm(hold: Hold, call: Awaitable[None]) -> None:
    """Await a renewal or release of the lock, and record the result in `hold`.

    Success sets `confirmed_ns`, and ConditionFailed sets `lost_ns`. After any other ZkvError, `hold` stays unchanged.
    """
    asked_ns = now_ns()
    try:
        await call
    except ConditionFailed:
        hold.lost_ns = now_ns()
    except ZkvError:
        return
    else:
        hold.confirmed_ns = asked_ns


def read_banks(client: zkv.Client, tables: Sequence[str], began_ns: int, path: Path) -> None:
    """Read each bank's accounts in one transaction after the load, and write them to `path`. Raises ZkvError."""
    statements: list[Record] = []
    for bank in range((now_ns() - began_ns) // _BANK_NS + 1):
        keys = dict.fromkeys(key for _, key in accounts_of(tables, bank))

        def read(txn: Transaction, keys: Iterable[bytes] = keys) -> list[dict[str, int]]:
            rows = [row for table in tables for row in txn.mget(keys, table=table).values()]
            return [_entries.decode(row or b"{}") for row in rows]

        asked_ns = now_ns()
        entries = client.transact(read, timeout_s=_FINAL_TIMEOUT_S)
        statements.append(Statement(bank, asked_ns, now_ns(), entries))
    write_records(statements, path)


def write_records(records: Sequence[Record], path: Path) -> None:
    """Write one line of JSON for each record."""
    path.write_bytes(msgspec.json.Encoder().encode_lines(records))


def records_of(folder: Path) -> list[Record]:
    """Read and return the records of transfers, locks and TTL rows that a run's processes wrote to `folder`."""
    return [
        _records.decode(line)
        for path in sorted(folder.glob("applications-*.jsonl"))
        for line in path.read_bytes().splitlines()
    ]
