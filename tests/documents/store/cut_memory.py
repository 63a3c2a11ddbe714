"""A MemoryStore whose table can be split: requests then meet the borders as they do in a cluster."""

from bisect import bisect_right, insort
from itertools import pairwise
from types import SimpleNamespace
from typing import Any

from msgspec.structs import replace

from tests.documents.store.memory import MemoryStore
from zkv.core.client.request import WATCH, CommitRequest, KeyRequest, Request
from zkv.core.client.scan import ScanPage, ScanWindow, bounds
from zkv.core.client.several_shards import SeveralShards
from zkv.core.protocol.messages import SplitTable
from zkv.core.shard.atomic_batch import CheckNoHistory, ExtendTtl
from zkv.core.shardmap.messages import Partitioner


class CutMemory(MemoryStore):
    """`cuts` are the borders of the shards."""

    keeps_changes = False

    def read_changes(self, feed: Any, *, is_start: bool) -> Any:
        self.keeps_changes = True
        return super().read_changes(feed, is_start=is_start)

    def apply(self, operation: Any) -> object:
        return 0 if isinstance(operation, CheckNoHistory) and not self.keeps_changes else super().apply(operation)

    def administer(self, command: object) -> Any:
        if isinstance(command, SplitTable):
            if command.at not in self.cuts:
                insort(self.cuts, command.at)
            return None
        answer = super().administer(command)
        if command is None:
            voters = SimpleNamespace(voters=())
            shards = tuple(
                SimpleNamespace(shard=n, table=1, start=start, end=end, membership=voters, leader_member=lambda: None)
                for n, (start, end) in enumerate(pairwise([b"", *self.cuts, b""]))
            )
            return replace(answer, shards=shards)
        return answer

    def on_rows(self, request: Request[Any]) -> Any:
        is_batch = isinstance(request, KeyRequest) and request.is_atomic and request.kind != WATCH
        operations = request.items if is_batch else ()
        if len({bisect_right(self.cuts, one.key) for one in operations}) > 1:
            raise SeveralShards("the keys lie in several shards")
        if isinstance(request, CommitRequest):  # nodes refuse that in several shards or parts
            assert not any(isinstance(operation, ExtendTtl) for _, operation in request.items)
        return super().on_rows(request)

    def page(self, window: ScanWindow) -> ScanPage:
        low, high = bounds(window, Partitioner.RANGE)
        inside = [cut for cut in self.cuts if low < cut and (not high or cut < high)]
        if not inside:
            return super().page(window)
        border = inside[-1] if window.reverse else inside[0]
        page = super().page(window._replace(start=border) if window.reverse else window._replace(end=border))
        return page._replace(position=page.position or border)
