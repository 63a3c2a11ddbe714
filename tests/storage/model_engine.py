"""An engine in memory that ingests files, and knows what a power cut would leave."""

import random

from zkv.core.shard.blocks import WrittenBlock
from zkv.core.shard.key_layout import WriteBatch
from zkv.storage.engine import PRIVATE_PREFIX
from zkv.storage.errors import EngineWaits
from zkv.storage.ingestion import IngestingMemtable
from zkv.storage.memory import MemoryEngine
from zkv.storage.memtable import InlineExecutor


def rows_of(engine) -> dict[bytes, bytes]:
    return dict(engine.scan(b"", PRIVATE_PREFIX))


def after(rows: dict[bytes, bytes], changes: WriteBatch) -> dict[bytes, bytes]:
    return {key: value for key, value in (rows | changes).items() if value is not None}


class BlockMemtable(IngestingMemtable):
    """Takes each user's row as a block."""

    def apply(self, changes: WriteBatch) -> None:
        self.expect_blocks([WrittenBlock(key, key) for key in changes if key.startswith(b"r")])
        super().apply(changes)


class ModelEngine(MemoryEngine):
    """An engine and its files. As in RocksDB, ingested files are durable before earlier unflushed batches."""

    def __init__(self, rng: random.Random, full_share: float = 0.0) -> None:
        super().__init__()
        self.durable: dict[bytes, bytes] = {}
        self.ingestions = 0
        self.full_share = full_share
        self.now_s = self.step_s = 0.0
        self._rng = rng
        self._staged: WriteBatch = {}
        self._is_open = False

    def _has_space(self) -> bool:
        return self._rng.random() >= self.full_share

    def flush(self) -> None:
        if not self._has_space():
            raise EngineWaits("no space")
        super().flush()
        self.durable = rows_of(self)

    def add(self, keys: list[bytes], rows: WriteBatch, *, ends_file: bool) -> bool:
        assert keys == sorted(keys)
        assert keys[0] > max(self._staged, default=b"")
        self._staged |= {key: rows[key] for key in keys}
        self._is_open = not ends_file
        self.now_s += self.step_s
        return self._has_space()

    def ingest(self) -> bool:
        assert not self._is_open
        if not self._has_space():
            return False
        self.apply(self._staged)
        self.durable, self._staged = after(self.durable, self._staged), {}
        self.ingestions += 1
        return True

    def discard(self) -> None:
        self._staged = {}

    def memtable(self, piece_rows: int = 16) -> IngestingMemtable:
        return BlockMemtable(
            self, InlineExecutor(), self, generation_rows=30, piece_rows=piece_rows, clock=lambda: self.now_s
        )
