"""Faults that the crossed load of managed jobs finds."""

from tests.mutants.mutant import Edit, Mutant


def _fault(name: str, rule: str, breaks: str, module: str, old: str, new: str) -> Mutant:
    events = [event for event in ("wrong clock", "restore") if event in breaks] or ["split", "restore"]
    return Mutant(
        name,
        rule,
        breaks,
        (Edit(f"zkv/core/apps/tasks/{module}.py", old, new),),
        include=("crossed", "managed jobs", *events),
    )


FAULTS = (
    _fault(
        "dated job follows the clock of its worker",
        "90",
        "a wrong clock starts a job early",
        "dates",
        "self._time.now_ms()\n        if not self._time",
        "self._around.wall_ms()\n        if not self._time",
    ),
    _fault(
        "dated job follows the clock of its producer",
        "90",
        "a wrong clock starts a job early",
        "dates",
        "self._time.is_known and date_ms <= self._time.now_ms()",
        "True",
    ),
    _fault(
        "dated job follows its estimate",
        "90",
        "a job starts early after a restore",
        "dates",
        "if date_ms is None:",
        "if True:",
    ),
    _fault(
        "dated job waits for its estimate",
        "90",
        "a job is late after a restore",
        "dates",
        "if not timed:",
        "if not timed or self._rows.due_ms(timed[0][0]) > 3_600_000:",
    ),
    _fault(
        "moved job does not require its record",
        "91",
        "a job runs twice after a change of limits",
        "changed_limits",
        "Delete(row[0], row[1])",
        "Delete(row[0])",
    ),
    _fault(
        "cancelled job escapes its transaction",
        "83",
        "a job is lost",
        "stored_job",
        "self._transaction = transaction",
        "self._transaction = None",
    ),
    _fault(
        "paused job is claimed", "93", "a job starts in a paused queue", "held", "CheckVersion(rows.pause_key, 0), ", ""
    ),
)
