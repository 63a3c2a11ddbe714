"""The request for the jobs of one task in a queue."""

from typing import Annotated

from msgspec import Meta

from zkv.core.formats.tasks import TAG_DIGITS
from zkv.core.shard.commands import ScanGroup


class ScanJobs(ScanGroup, tag=63, frozen=True, gc=False):
    """As ScanGroup, but the page may lack any row that is no record of the task with this TAG. See `task_heads`."""

    task_tag: Annotated[bytes, Meta(max_length=TAG_DIGITS)] = b""
