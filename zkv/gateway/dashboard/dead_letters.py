"""Describes a dead letter for the console's lists of dead letters and of jobs."""

from zkv.core.apps.queues.rows import QueueRows
from zkv.core.client.large_values.reads import get_header
from zkv.core.client.steps import Steps, result_of
from zkv.core.shard.large_values.messages import StoredValue
from zkv.errors import CodecError
from zkv.gateway.dashboard.names import job_names
from zkv.gateway.dashboard.sources import Shown
from zkv.gateway.dashboard.texts import digest_of, line_of, text_of
from zkv.gateway.redis.model.tables import first_bytes


def read_letter(rows: QueueRows, job_id: str) -> Steps[Shown]:
    """Return the entry of the dead letter with this stored ID, or an empty one if there is none."""
    key = rows.dead_key(job_id)
    found = yield from result_of(get_header(key, table=rows.table))
    return {} if found is None else listed_letter(rows, key, found.value)


def listed_letter(rows: QueueRows, key: bytes, value: StoredValue) -> Shown:
    """Return a dead letter's entry in a list. A change needs its `name` and `seen`. `body` is the key of its value.

    A row that is no record of a job gets an entry too, because the count of dead letters includes it.
    """
    job_id = line_of(key.removeprefix(rows.dead.start))
    names: Shown = {"name": job_id, "id": job_id}
    try:
        record = rows.record((key, 0, first_bytes(value)))
    except CodecError:
        return {**names, "attempts": None, "error": "This row is no record of a job.", "body": line_of(key)}
    return {
        **(job_names(record.reference) if rows.partition else names),
        "attempts": record.attempts,
        "error": text_of(record.note.encode()),
        "body": line_of(rows.body_key(record.id)),
        "task": line_of(record.task.encode()),
        "failed_at": record.time_ms / 1_000 or None,
        "traceback": text_of(record.traceback.encode()),
        "seen": digest_of(first_bytes(value)),
    }
