"""What the supervisor and a runner send to each other. They have one socket for each job that can run at a time.

The runner sends IDLE, the supervisor an Assignment, and the runner RETURNED. The next IDLE follows when the runner has
finished the job in the cluster. That can take long during an outage, so the time limit ends at RETURNED.
"""

from typing import Any, Final

import msgspec

from zkv.client.queues import work_queue
from zkv.core.client.codecs import AnyCodec
from zkv.core.client.queues.held_job import HeldJob
from zkv.core.client.queues.queue import WorkQueue
from zkv.core.client.queues.rows import Record
from zkv.core.client.queues.settings import policy_of
from zkv.net.clock import now_ms

IDLE: Final = b"i"
RETURNED: Final = b"r"
LENGTH_BYTES: Final = 4


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """The options of `zkv worker`."""

    function: str
    queue: str
    table: str
    concurrency: int
    time_limit_s: float | None
    grace_s: float
    is_burst: bool
    lease_s: float
    max_attempts: int
    backoff_s: float

    def open_queue(self, codec: AnyCodec) -> WorkQueue[Any]:
        """Return a handle of the queue. Raises InvalidRequest for a wrong option or codec."""
        return work_queue(self.queue, self.table, codec, policy_of(self.lease_s, self.max_attempts, self.backoff_s))

    def time_limit_error(self) -> TimeoutError:
        """The error of an attempt that has run for too long."""
        return TimeoutError(f"the job exceeded its time limit of {self.time_limit_s:g} s")


class Assignment(msgspec.Struct, frozen=True, array_like=True):
    """A claimed job. `expires_ms` is a time of the clock that all processes of the machine share."""

    record: Record
    token: int
    data: bytes
    expires_ms: int


def encode_job(job: HeldJob) -> bytes:
    """Return the Assignment of a job, preceded by its length."""
    data = msgspec.msgpack.encode(Assignment(job.record, job.token, job.data, now_ms() + job.left_ms))
    return len(data).to_bytes(LENGTH_BYTES) + data


def decode_job(queue: WorkQueue[Any], data: bytes) -> HeldJob:
    """Return the job of an Assignment."""
    given = msgspec.msgpack.decode(data, type=Assignment)
    return queue.adopt(given.record, given.token, given.data, given.expires_ms)
