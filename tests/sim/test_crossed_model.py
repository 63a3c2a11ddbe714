"""The model of the crossed load accepts what a drop, an eviction or a TTL explains, and nothing else."""

import pytest

from zkv.errors import Effect
from zkv.lab.sim.crossed.native.model import Found, Model, Operation
from zkv.lab.sim.crossed.scene import Cause, Loss
from zkv.testing.checkers.serializability import Key

STAGING, FINAL = ("staging", b"k"), ("final", b"k")
_STEP_NS = 100_000_000


class History:
    """Each call takes 100 ms, and begins 100 ms after the last one."""

    def __init__(self) -> None:
        self._losses: list[Loss] = []
        self._model = Model(self._losses)
        self._now_ns = 0

    def _tick(self) -> int:
        self._now_ns += _STEP_NS
        return self._now_ns

    def write(self, *rows: Key, effect: Effect = "done", ttl_ms: int = 0) -> Operation:
        operation = self._model.add("write", self._tick())
        operation.effect, operation.writes = effect, dict.fromkeys(rows, operation.value())
        operation.ttls_ms = dict.fromkeys(rows if ttl_ms else (), ttl_ms)
        if effect == "done":
            operation.ended_ns = self._tick()
        return operation

    def read(self, writers: dict[Key, Operation | None]) -> None:
        operation = self._model.add("read", self._tick())
        operation.ended_ns, operation.effect = self._tick(), "done"
        operation.reads = {row: writer and Found(writer.value(), writer.began_ns) for row, writer in writers.items()}

    def lose(self, row: Key, cause: Cause) -> None:
        self._losses.append(Loss(row[0], cause, self._tick(), self._tick()))

    def verdict(self) -> str:
        return "".join([failure.split(":")[0].split(" (")[0] for failure in self._model.failures()])


@pytest.mark.parametrize(("is_kept", "verdict"), [(True, ""), (False, "a write is lost")])
def test_drop_removes_only_the_rows_of_its_table(is_kept: bool, verdict: str) -> None:
    history = History()
    write = history.write(STAGING, FINAL)
    history.lose(STAGING, Cause.DROP)
    history.read({STAGING: None, FINAL: write if is_kept else None})
    assert history.verdict() == verdict


@pytest.mark.parametrize(
    ("cause", "verdict"), [(Cause.DROP, "a replaced or removed value is visible"), (Cause.EVICTION, "")]
)
def test_row_can_outlast_an_eviction_but_no_drop(cause: Cause, verdict: str) -> None:
    history = History()
    write = history.write(FINAL)
    history.lose(FINAL, cause)
    history.read({FINAL: write})
    assert history.verdict() == verdict


@pytest.mark.parametrize("cause", Cause)
def test_loss_does_not_explain_the_absence_of_a_later_write(cause: Cause) -> None:
    history = History()
    history.lose(FINAL, cause)
    history.write(FINAL, ttl_ms=60_000)
    history.read({FINAL: None})
    assert history.verdict() == "a write is lost"


@pytest.mark.parametrize("is_one_read", [True, False])
def test_write_of_unknown_effect_is_in_all_tables_or_in_none(is_one_read: bool) -> None:
    history = History()
    write = history.write(STAGING, FINAL, effect="unknown")
    history.read({STAGING: None, FINAL: None})
    assert history.verdict() == ""
    for rows in [{STAGING: write, FINAL: None}] if is_one_read else [{STAGING: write}, {FINAL: None}]:
        history.read(dict(rows))
    assert history.verdict() == "a write is lost"


def test_write_without_effect_must_not_be_visible() -> None:
    history = History()
    history.read({FINAL: history.write(FINAL, effect="none")})
    assert history.verdict() == "a write without effect is visible"


def test_row_expires_neither_early_nor_twice() -> None:
    early, timely = History(), History()
    early.write(FINAL, ttl_ms=1_000)
    early.read({FINAL: None})
    assert early.verdict() == "a write is lost"
    write = timely.write(FINAL, ttl_ms=100)
    for writer in (write, None, None):
        timely.read({FINAL: writer})
    assert timely.verdict() == ""
    timely.read({FINAL: write})
    assert timely.verdict() == "a replaced or removed value is visible"
