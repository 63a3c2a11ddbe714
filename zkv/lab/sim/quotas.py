"""A simulated cache: one client writes far more rows to a table than its tiny quota allows (rule 53).

During the faults, the table evicts either any rows or only rows with a TTL. In the first case, it may refuse no write.
In the second, no row without a TTL may vanish. After the faults, the coordinator must know the exact size of the table,
which must be near the quota. Finally, with a quota that it cannot meet, the table must refuse a put without an effect,
and accept a deletion.
"""

from collections.abc import Generator, Sequence
from typing import Final, cast

from zkv.core.client import admin
from zkv.core.client import operations as op
from zkv.core.client.scan import Scan, ScanPage
from zkv.core.client.transactions.transaction import commit_request
from zkv.core.protocol.quotas import QuotaAnswer, WhenFull
from zkv.core.shard.commands import Put
from zkv.core.shard.key_layout import ROW_HEADER_BYTES, TTL_BYTES
from zkv.core.shardmap.partitioner import SLOT_BYTES
from zkv.errors import QuotaExceeded, TableExists, ZkvError
from zkv.lab.sim.environment.world import MS, InvariantViolation, World
from zkv.lab.sim.processes.client import SimClient
from zkv.lab.sim.schedule import Schedule

TABLE: Final = "cache"
_QUOTA_BYTES: Final = 6_000
_TTL_S: Final = 10_000_000  # longer than any leap of a clock
_LASTING_MAX: Final = 20  # rows without a TTL in a table that evicts only the others
_PAUSE_US: Final = 30 * MS
_OUTSTANDING: Final = 3
_REQUEST_MS: Final = 3_000
_POLL_MS: Final = 300

# A script yields a request and gets the result or a ZkvError. Without a request, it pauses.
Script = Generator[object, object]


class CacheLoad:
    """Writes to a table with a tiny quota, and checks the table after the last fault.

    `running` counts the scripts in progress. `goal` is the failure to report if the final check does not end.
    """

    def __init__(self, world: World, client: SimClient) -> None:
        self.running = 0
        self.goal = ""
        self._world = world
        self._client = client
        self._rng = rng = world.rng("quota")
        self._when_full = rng.choice((WhenFull.EVICT, WhenFull.EVICT_TTL))
        self._is_hashed = rng.random() < 0.5
        self._nonce = rng.getrandbits(60)
        self._is_prepared = False
        self._lasting: dict[bytes, bool] = {}  # keys that may have no TTL, and whether that is certain
        self._written = 0
        self.schedule = Schedule(world, rng, _PAUSE_US, self._next)

    def begin_check(self, client: SimClient) -> None:
        """Start the final check of the table's size and refusals on `client`. `running` is 0 once it has ended."""
        self._client = client
        self._begin(self._check())

    def _next(self) -> None:
        if self._client.alive and self.running < (_OUTSTANDING if self._is_prepared else 1):
            self._begin(self._write() if self._is_prepared else self._prepare())

    def _begin(self, script: Script) -> None:
        self.running += 1
        self._resume(script, None)

    def _resume(self, script: Script, result: object) -> None:
        try:
            request = script.send(result)
        except StopIteration:
            self.running -= 1
            return
        if request is None:
            self._world.after(_POLL_MS * MS, lambda: self._resume(script, None))
        else:
            self._client.send_admin(request, _REQUEST_MS, lambda result: self._resume(script, result))

    def _prepare(self) -> Script:
        if self._is_hashed:
            created = yield admin.create_table(TABLE, self._nonce, shards=2)
        else:
            created = yield admin.create_table(TABLE, self._nonce, partitioner="range", splits=(b"m",))
        if created is None or isinstance(created, TableExists):
            self._is_prepared = (yield admin.set_quota([TABLE], _QUOTA_BYTES, self._when_full)) is None

    def _new_row(self, kind: bytes) -> tuple[bytes, bytes]:
        """Return a new key and value. `kind` becomes the second byte of the key: "t" with a TTL, "n" without."""
        self._written += 1
        return b"%c%b%d" % (self._rng.choice(b"ax"), kind, self._written), bytes(self._rng.randrange(20, 100))

    def _write(self) -> Script:
        choice, evicts_all = self._rng.random(), self._when_full is WhenFull.EVICT
        if choice < 0.5 or not (evicts_all or len(self._lasting) < _LASTING_MAX):
            result = yield op.mput(dict([self._new_row(b"t") for _ in range(4)]), table=TABLE, ttl_s=_TTL_S)
        elif choice < 0.7:
            rows = [self._new_row(b"n") for _ in range(2)]
            self._lasting |= {key: False for key, _ in rows}
            result = yield commit_request((), [(TABLE, Put(*row)) for row in rows])
            self._lasting |= {key: result is None for key, _ in rows}
        else:
            key, value = self._new_row(b"n")
            self._lasting[key] = False
            result = yield op.put(key, value, table=TABLE)
            self._lasting[key] = isinstance(result, int)
        if evicts_all and isinstance(result, QuotaExceeded):
            raise InvariantViolation(f"a table that evicts all rows has refused a write: {result}")

    def _check(self) -> Script:
        self.goal, self._is_prepared = "the quota is not set", False  # the map can be lost before a node has it
        while not self._is_prepared:
            yield from self._prepare()
        yield from self._settle(0)
        for _ in range(_QUOTA_BYTES // 200):
            yield op.mput(dict([self._new_row(b"t") for _ in range(4)]), table=TABLE, ttl_s=_TTL_S)
            yield None
        sizes = yield from self._settle(_QUOTA_BYTES // 2)
        lost = [key for key, is_certain in self._lasting.items() if is_certain and key not in sizes]
        if lost and self._when_full is WhenFull.EVICT_TTL:
            raise InvariantViolation(f"the row {lost[0]!r} was evicted, although it has no TTL")
        yield from self._check_refusal(next(iter(sizes)))

    def _settle(self, least: int) -> Generator[object, object, dict[bytes, int]]:
        """Wait until the table has between `least` bytes and its quota, and the coordinator knows its exact size.

        Return the size of each row, by key.
        """
        while True:
            sizes, answer = (yield from self._sizes()), (yield admin.quotas())
            if sizes is not None and isinstance(answer, QuotaAnswer):
                size, used = sum(sizes.values()), [used for quota, used in answer.tables if quota.name == TABLE]
                self.goal = f"the table has {size} bytes, its quota is {_QUOTA_BYTES}, and the coordinator has {used}"
                if least <= size <= _QUOTA_BYTES and used == [size]:
                    return sizes
            yield None

    def _sizes(self) -> Generator[object, object, dict[bytes, int] | None]:
        scan, sizes = Scan(TABLE), dict[bytes, int]()
        header = ROW_HEADER_BYTES + SLOT_BYTES * self._is_hashed
        while (request := scan.next_request()) is not None:
            page = yield request
            if isinstance(page, ZkvError):
                return None
            scan.add_page(cast(ScanPage, page))
            for key, _, value in cast(ScanPage, page).rows:
                sizes[key] = header + len(key) + len(value) + TTL_BYTES * (key[1:2] == b"t")
        return sizes

    def _check_refusal(self, present: bytes) -> Script:
        self.goal = "a full table refuses no write"
        # No eviction can free space.
        when_full = WhenFull.REFUSE if self._when_full is WhenFull.EVICT else WhenFull.EVICT_TTL
        while (yield admin.set_quota([TABLE], 1, when_full)) is not None:
            yield None
        while True:
            key, value = self._new_row(b"n")
            result = yield op.put(key, value, table=TABLE)
            if isinstance(result, QuotaExceeded) and result.effect == "none":
                break
            yield None
        if isinstance((yield op.get(key, table=TABLE)), bytes):
            raise InvariantViolation(f"the refused write of {key!r} has taken effect")
        if isinstance((yield op.delete(present, table=TABLE)), QuotaExceeded):
            raise InvariantViolation("a full table has refused a deletion")


def check_quotas(world: World, client: SimClient, loads: Sequence[CacheLoad], wait_us: int) -> list[str]:
    """Check the table with the quota after the last fault, and return the failures. May raise InvariantViolation."""
    (load,) = loads
    if not world.run(world.now_us + wait_us, lambda: not load.running):
        return ["writes to the cache have not ended"]
    load.begin_check(client)
    return [] if world.run(world.now_us + 2 * wait_us, lambda: not load.running) else [load.goal]
