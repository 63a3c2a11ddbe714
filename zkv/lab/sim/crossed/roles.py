"""The load "roles": an operator changes the role of the cluster during all events, while clients write (rule 120).

Programs and followers add 1 to a counter in each of two tables, by one transaction. A follower keeps its token after it
is superseded. Whenever a change of the role is answered, the operator reads the counters twice, and they must not have
changed. A row with a TTL must keep that TTL for as long as the cluster is a standby.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import Final

from zkv.core.client import admin, roles
from zkv.core.client import operations as ops
from zkv.core.client.retry_policy import is_temporary
from zkv.core.client.steps import Pause, Steps
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.protocol.quotas import WhenFull
from zkv.core.shard.commands import Increment
from zkv.core.shard.roles import RoleKind
from zkv.errors import Conflict, NotServing, OutOfDiskSpace, QuotaExceeded, ZkvError
from zkv.lab.sim.crossed import events, matrix
from zkv.lab.sim.crossed.coverage import Place, Shard
from zkv.lab.sim.crossed.scene import Event, Moment, Scene, Table, persist
from zkv.lab.sim.environment.world import InvariantViolation
from zkv.lab.sim.processes.client import SimClient
from zkv.lab.sim.processes.operation import SimOperation

ROLES: Final = "roles"
_TABLES: Final = ("left", "right")
_KEYS: Final = (b"a", b"m", b"x")
_WITH_TTL: Final = b"n"
_PLACES: Final = [Place(table) for table in _TABLES]
_EXCLUDED: Final = (matrix.DROP, matrix.RESTORE, matrix.EVICTION)
_DEADLINE_MS: Final = 1_000
_NEXT: Final = {
    RoleKind.SERVING: (RoleKind.STANDBY, RoleKind.SWITCHED),
    RoleKind.STANDBY: (RoleKind.STANDBY, RoleKind.SERVING),
    RoleKind.SWITCHED: (RoleKind.STANDBY, RoleKind.SERVING),
}


class RoleLoad:
    """Implements `scene.Load`. `_admitted` has the epochs whose clients may write, with 0 for the programs."""

    def __init__(self, scene: Scene, uses: Sequence[str]) -> None:
        del uses
        self.events: Mapping[str, Event] = {matrix.QUOTA: self._quota, events.CUT_NETWORK: events.cut_off_leader}
        self._scene = scene
        self._rng = scene.world.rng(ROLES)
        self._operations: list[SimOperation] = []
        self._is_stopped = False
        self._admitted = {0}
        self._changes = 0  # of `_admitted`
        self._done = self._unknown = 0  # transactions
        self._tokens = {"program": 0, "follower": 0, "old follower": 0}

    def prepare(self) -> None:
        for name in _TABLES:
            creation = partial(admin.create_table, name, partitioner="range", splits=[b"m"])
            self._scene.tables[name] = Table(creation, (b"c", b"m", b"p"), excluded=_EXCLUDED)
            self._scene.complete("the creation of a table", self._scene.create_table(name, self._rng))

    def start(self) -> None:
        for name, steps in [*[(one, self._write(one)) for one in self._tokens], ("switcher", self._operate())]:
            client = self._scene.testbed.new_program(name)
            self._operations.append(self._start(client, steps))

    def stop(self) -> None:
        self._is_stopped = True

    def check(self) -> None:
        self._scene.wait("the load", lambda: not any(one.is_running for one in self._operations))
        total = sum(self._scene.complete("the last read", self._counters()))
        if not self._done <= total // 2 <= self._done + self._unknown:
            raise InvariantViolation(f"{total // 2} transactions are stored, and {self._done} were acknowledged")

    def end(self) -> None:
        pass

    def _start(self, client: SimClient, steps: Steps[None]) -> SimOperation:
        return SimOperation(self._scene.world, client, steps, lambda: self._scene.lengthened_ms(_DEADLINE_MS))

    def _count(self, outcome: str) -> None:
        outcomes = self._scene.report.outcomes
        outcomes[outcome] = outcomes.get(outcome, 0) + 1

    def _quota(self, scene: Scene, shard: Shard, rng: object) -> Steps[None]:
        """Set a quota that refuses writes, if the cluster serves. It can last into the next roles."""
        del scene, rng
        with suppress(NotServing):
            yield admin.set_quota([shard.table], 1, WhenFull.REFUSE)

    def _write(self, name: str) -> Steps[None]:
        while not self._is_stopped:
            yield Pause(self._rng.random() * 0.2)
            token, changes = self._tokens[name], self._changes
            yield roles.act_as_follower(token)
            transaction = TransactionBuffer()
            for table in _TABLES:
                transaction.write(table, Increment(self._rng.choice(_KEYS), 1))
            was_admitted = token in self._admitted
            with self._scene.coverage.using(ROLES, _PLACES), self._counting():
                yield from transaction.run_commit()
                self._done += 1
                self._count("writes")
                self._scene.on_moment(Moment.ACKNOWLEDGED, _PLACES)
                if not was_admitted and changes == self._changes:
                    raise InvariantViolation(f"the {name} has written with the token {token}")

    @contextmanager
    def _counting(self) -> Iterator[None]:
        try:
            yield
        except ZkvError as error:
            if not (is_temporary(error) or isinstance(error, NotServing | Conflict | QuotaExceeded | OutOfDiskSpace)):
                raise
            self._unknown += error.effect != "none"
            self._count("refusals" if isinstance(error, NotServing) else "failures")

    def _operate(self) -> Steps[None]:
        """Change the role until the load stops, and leave the cluster serving."""
        kind, epoch = RoleKind.SERVING, 0
        while not (self._is_stopped and kind is RoleKind.SERVING):
            yield Pause(self._rng.random() * (0.5 if kind is RoleKind.SWITCHED else 1.5))
            kind = RoleKind.SERVING if self._is_stopped else self._rng.choice(_NEXT[kind])
            self._admit(self._admitted | {0} if kind is RoleKind.SERVING else self._admitted)
            nonce = 1 + self._rng.getrandbits(60)
            epoch = (yield from persist(partial(roles.change_role, kind, epoch, nonce, 1))).epoch
            self._count(kind.name.lower())
            self._admit({0} if kind is RoleKind.SERVING else set())
            yield roles.act_as_follower(epoch if kind is RoleKind.STANDBY else 0)
            if kind is not RoleKind.SERVING:
                yield from self._check_standstill(is_standby=kind is RoleKind.STANDBY)
            if kind is RoleKind.STANDBY:
                self._admit({epoch})
                self._tokens |= {"old follower": self._tokens["follower"], "follower": epoch}
            elif kind is RoleKind.SERVING:
                yield from persist(partial(admin.set_quota, _TABLES, 0, None))

    def _admit(self, epochs: set[int]) -> None:
        self._admitted, self._changes = epochs, self._changes + 1

    def _check_standstill(self, *, is_standby: bool) -> Steps[None]:
        has_ttl = False
        with self._counting():
            if is_standby:
                yield ops.put(_WITH_TTL, b"", table=_TABLES[0], ttl_s=0.05)
                has_ttl = True
        before = yield from self._counters()
        yield Pause(self._rng.choice([0.1, 0.5]))
        if (after := (yield from self._counters())) != before:
            raise InvariantViolation(f"the counters went from {before} to {after} after a change of the role")
        if has_ttl:
            entry = yield from persist(partial(ops.get_entry, _WITH_TTL, table=_TABLES[0]))
            if entry is None or entry.ttl_s != 0.05:
                raise InvariantViolation(f"a row with a TTL of 50 ms has become {entry} in a standby")

    def _counters(self) -> Steps[list[int]]:
        sums = []
        for table in _TABLES:
            rows = yield from persist(partial(ops.mget, _KEYS, table=table))
            sums.append(sum([int(value or 0) for value in rows.values()]))
        if sums[0] != sums[1]:
            raise InvariantViolation(f"the tables have the sums {sums}, so a transaction is applied in part")
        return sums
