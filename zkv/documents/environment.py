"""What documents need from the outside: time, object ids, random numbers and temporary files."""

from collections.abc import Callable
from io import BytesIO
from typing import NamedTuple

from bson import ObjectId

from zkv.documents.slow_queries import SlowQuery
from zkv.documents.spilling.temporary_files import Disk


class Environment(NamedTuple):
    """The outside world of one operation. `now_ms` is milliseconds since 1970, the same for the whole operation."""

    now_ms: int
    new_object_id: Callable[[], ObjectId]
    random: Callable[[], float]  # at least 0, less than 1
    disk: Disk = BytesIO
    report_slow: Callable[[SlowQuery], None] | None = None
