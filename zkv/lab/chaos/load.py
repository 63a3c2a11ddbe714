"""One load process, `python -m zkv.lab.chaos.load JSON`: runs and records all kinds of operations until stdin ends.

`application_load` adds transactions, locks and rows with a TTL.

Several tasks share one client. Each waits for its reply before the next request. Every written value is unique, so a
history shows which write a read returned. Conditional writes use a version that this process read recently.
"""

import asyncio
import sys
from collections.abc import Mapping
from pathlib import Path
from random import Random

import msgspec

import zkv
from zkv.client.aio import cache_of
from zkv.core.client import operations as op
from zkv.core.client.cache.read_cache import MISS
from zkv.core.client.operations import Receipt
from zkv.core.client.request import ANY_REPLICA, KeyRequest
from zkv.errors import ZkvError
from zkv.lab.chaos.application_load import ApplicationLoad, write_records
from zkv.lab.chaos.keys import Keys, generation_at, keys_of
from zkv.lab.sim.processes.client import RecordedCall
from zkv.lab.sim.workload import history_key, recorded_call, write
from zkv.net.keys import PROCESS_KEYS
from zkv.testing.checkers.history import Args, Outcome, Verb, text
from zkv.testing.history_file import HistoryFile, now_ns

_CONNECT_S = 60.0
_TIMEOUT_S = 5.0  # for requests without a timeout of their own
_BATCH = 4
_CACHED_READS = 3  # a key is read so often in a row, so that it has enough hits to stay in the cache


class LoadSettings(msgspec.Struct, frozen=True):
    """The settings of one load process. `began_ns` is the start of the first generation of keys."""

    name: str
    addresses: list[str]
    tables: list[str]
    history: str
    seed: int
    rate_per_s: float
    tasks: int
    began_ns: int
    timeouts_s: tuple[float, ...] = (0.5, 2.0, 10.0)  # each request uses one of these
    cache: int = 0  # bytes of its read cache
    series: int = 1  # operations of a task that follow each other without a pause


class Load:
    """The tasks of one load process."""

    def __init__(self, settings: LoadSettings, client: zkv.AsyncClient, history: HistoryFile) -> None:
        self._settings = settings
        self._client = client
        self._history = history
        self._rng = Random(f"{settings.seed} {settings.name}")
        self._versions: dict[bytes, int] = {}
        self._value_count = 0
        self._stopping = asyncio.Event()

    async def run(self) -> None:
        """Run the tasks until stdin ends, and wait for the last reply of each.

        Then write the application records and the number of cache hits to files beside the history.
        """
        settings = self._settings
        applications = ApplicationLoad(
            settings.name,
            self._client,
            settings.tables,
            Random(f"{settings.seed} applications {settings.name}"),
            began_ns=settings.began_ns,
            rate_per_s=settings.rate_per_s,
            stopping=self._stopping,
        )
        steps = [*(self._task(f"{settings.name}.{n}") for n in range(settings.tasks)), *applications.tasks()]
        tasks = [asyncio.create_task(step) for step in steps]
        stdin = asyncio.StreamReader()
        await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(stdin), sys.stdin)
        await asyncio.wait([asyncio.create_task(stdin.read()), *tasks], return_when=asyncio.FIRST_COMPLETED)
        self._stopping.set()
        await asyncio.gather(*tasks)
        write_records(applications.records, Path(settings.history).with_name(f"applications-{settings.name}.jsonl"))
        hits = self._client.cache_statistics().hits
        Path(settings.history).with_name(f"cache-hits-{settings.name}.txt").write_text(str(hits))

    async def _task(self, me: str) -> None:
        pause_s = self._settings.tasks * self._settings.series / self._settings.rate_per_s
        while not self._stopping.is_set():
            keys = keys_of(self._rng.choice(self._settings.tables), generation_at(now_ns(), self._settings.began_ns))
            for _ in range(self._settings.series):
                if not self._stopping.is_set():
                    await self._step(me, keys)
            try:
                await asyncio.wait_for(self._stopping.wait(), self._rng.expovariate(1.0) * pause_s)
            except TimeoutError:
                continue

    async def _step(self, me: str, keys: Keys) -> None:
        chance = self._rng.random()
        if chance < 0.05:
            await self._batch_put(me, keys)
        elif chance < 0.10:
            await self._batch_get(me, keys)
        elif chance < 0.18:
            await self._add(me, keys)
        elif chance < 0.19:
            await self._members(me, keys)
        else:
            call = self._random_operation(keys)
            is_cached = self._settings.cache and call.verb is Verb.GET and call.request.level != ANY_REPLICA
            await self._run_operation(me, call)
            for _ in range(_CACHED_READS - 1 if is_cached else 0):
                read = op.with_receipt(op.get(op.key_of(call.request.items[0]), table=keys.table))
                await self._run_operation(me, call._replace(request=read))

    async def _run_operation(self, me: str, call: RecordedCall) -> None:
        token = self._history.begin(me, call.key, call.verb, call.args)
        stale = call.request.level == ANY_REPLICA and call.verb is Verb.GET
        try:
            receipt = cache_of(self._client).answer(call.request) if call.verb is Verb.GET else MISS
            if receipt is MISS:
                receipt = await self._client.ask(call.request, timeout_s=self._rng.choice(self._settings.timeouts_s))
        except ZkvError as error:
            self._history.end(token, error)
            return
        assert isinstance(receipt, Receipt)
        self._history.end(token, receipt, stale=stale)
        if receipt.version:
            self._versions[call.key] = receipt.version

    async def _batch_put(self, me: str, keys: Keys) -> None:
        rows = {key: self._value() for key in self._rng.sample(keys.registers, _BATCH)}
        tokens = {key: self._history.begin(me, keys.named(key), Verb.PUT, Args(value)) for key, value in rows.items()}
        results = await self._batch(op.mput(rows, table=keys.table), tokens)
        for key, result in results.items():
            self._history.end(tokens[key], result if isinstance(result, ZkvError) else Outcome(_version_of(result)))

    async def _batch_get(self, me: str, keys: Keys) -> None:
        wanted = self._rng.sample(keys.registers + keys.counters, _BATCH)
        tokens = {key: self._history.begin(me, keys.named(key), Verb.GET, Args()) for key in wanted}
        results = await self._batch(op.mget(wanted, table=keys.table), tokens)
        for key, result in results.items():
            self._history.end(tokens[key], result if isinstance(result, ZkvError) else _read_outcome(result))

    async def _batch(self, request: KeyRequest[object], tokens: Mapping[bytes, int]) -> Mapping[bytes, object]:
        """Send a batch request with a random timeout, and return the result or error of each key in `tokens`."""
        try:
            results = await self._client.ask(request, timeout_s=self._rng.choice(self._settings.timeouts_s))
        except ZkvError as error:
            return {key: error.results.get(key, error) for key in tokens}
        assert isinstance(results, dict)
        return results

    async def _add(self, me: str, keys: Keys) -> None:
        element = self._value().encode()
        token = self._history.begin(me, keys.named(keys.set_prefix), Verb.ADD, Args(element.decode()))
        request = op.with_receipt(op.put(keys.set_prefix + element, b"", table=keys.table))
        try:
            await self._client.ask(request, timeout_s=self._rng.choice(self._settings.timeouts_s))
        except ZkvError as error:
            self._history.end(token, error)
            return
        self._history.end(token, Outcome())

    async def _members(self, me: str, keys: Keys) -> None:
        token = self._history.begin(me, keys.named(keys.set_prefix), Verb.MEMBERS, Args())
        found: list[str] = []
        try:
            async for key, _ in self._client.scan(prefix=keys.set_prefix, table=keys.table, timeout_s=10.0):
                found.append(text(key[len(keys.set_prefix) :]))
        except ZkvError as error:
            self._history.end(token, error)
            return
        self._history.end(token, Outcome(members=tuple(found)))

    def _random_operation(self, keys: Keys) -> RecordedCall:
        rng, table = self._rng, keys.table
        is_counter = rng.random() < 0.3
        key = rng.choice(keys.counters if is_counter else keys.registers)
        if rng.random() < 0.45:
            level = "any" if rng.random() < 0.3 else "linearizable"
            return recorded_call(table, key, Verb.GET, Args(), op.get(key, table=table, r=level))
        if is_counter:
            by = rng.choice([1, 1, 1, 2, 3])
            return recorded_call(table, key, Verb.INCREMENT, Args(by=by), op.increment(key, by, table=table))
        return write(rng, table, key, value=self._value(), version=self._versions.get(history_key(table, key), 1))

    def _value(self) -> str:
        self._value_count += 1
        return f"{self._settings.name}.{self._value_count}"


def cache_hits_of(folder: Path) -> int:
    """Return the total cache hits of the load processes that have ended."""
    return sum([int(path.read_text()) for path in folder.glob("cache-hits-*.txt")])


def _version_of(version: object) -> int:
    assert isinstance(version, int), f"the result of a put in a batch is {version!r}"
    return version


def _read_outcome(value: object) -> Outcome:
    assert value is None or isinstance(value, bytes), f"the result of a get in a batch is {value!r}"
    return Outcome(value=None if value is None else text(value), found=value is not None)


async def _main(settings: LoadSettings) -> None:
    with HistoryFile(Path(settings.history)) as history:
        async with zkv.AsyncClient(*settings.addresses, timeout_s=_TIMEOUT_S, cache=settings.cache) as client:
            await client.shard_map(timeout_s=_CONNECT_S)
            await Load(settings, client, history).run()


if __name__ == "__main__":
    PROCESS_KEYS.use_variable()
    asyncio.run(_main(msgspec.json.decode(sys.argv[1].encode(), type=LoadSettings)))
