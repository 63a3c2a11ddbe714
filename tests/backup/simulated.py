"""A continuous backup of a simulated cluster."""

from itertools import count
from typing import Any

from tests.core.client.large_commits import TABLE, Site
from zkv.backup.format import rows_in
from zkv.backup.points.recording import Recorder, record_point
from zkv.backup.points.segment import Point, read_segment
from zkv.core.client import operations as op
from zkv.core.client.steps import Steps
from zkv.errors import ZkvError
from zkv.lab.sim.backups import Files
from zkv.lab.sim.environment.world import MS, SECOND
from zkv.lab.sim.processes.operation import SimOperation


class Backup(Site):
    def __init__(self) -> None:
        super().__init__()
        self.files, self.last, ids = Files(), None, count(1)
        self.recorder = Recorder(
            1_000, 3_600_000, self.now_ms, lambda: f"{next(ids):08x}" * 2, self.files.writing, lambda header: header
        )

    def now_ms(self) -> int:
        return self.world.now_us // MS

    def do(self, *requests: object) -> None:
        for request in requests:
            assert not isinstance(result := self.ask(request), ZkvError), result

    def run(self, steps: Steps[Any]) -> Any:
        operation = SimOperation(self.world, self.other, steps, lambda: 10_000)
        self.until(lambda: not operation.is_running)
        return operation.result

    def pass_s(self, seconds: int) -> None:
        self.world.run(self.world.now_us + seconds * SECOND)

    def point(self) -> Point:
        self.last = self.run(record_point(self.recorder, self.last))
        return self.last

    def values(self, point: Point, table: str = TABLE) -> dict[bytes, bytes]:
        return {key: row.value for (name, key), row in self.files.restored(point).items() if name == table}

    def ttls(self, point: Point) -> dict[bytes, float]:
        return {key: row.ttl_ms / 1_000 for (_, key), row in self.files.restored(point).items()}

    def saved_rows(self, point: Point) -> int:
        with self.files.reading(point.name.file) as file:
            return sum(map(rows_in, read_segment(file, point.name)[2]))


def whole_shards(point: Point) -> int:
    return sum(one.is_whole for _, shards in point.tables for one in shards)


def put(key: str, value: str = "v", ttl_s: float | None = None, table: str = TABLE) -> object:
    return op.put(key, value, table=table, ttl_s=ttl_s)
