"""Faults in the shard clock and in the expiry of rows."""

from tests.mutants.mutant import Edit, Mutant

_EXPIRATIONS = "zkv/core/shard/expiry/expirations.py"
_CLOCKS = "zkv/core/node/shard_clocks.py"
_LATE = "the simulator does not bound the time for which a row stays after its expiry"

FAULTS = (
    Mutant(
        "renewal leaves the expiry time of a lock",
        "34",
        "a client gets a lock that its holder has renewed",
        (
            Edit(
                "zkv/core/shard/atomic_apply.py",
                "overlay.add(RowChange(self._partition(operation.key), SAME_ROW, None, operation.ttl_ms))",
                "pass",
            ),
        ),
        seeds=10,
        include=("expiry", "quiet"),
    ),
    Mutant(
        "clock is not advanced before a TTL is set",
        "34",
        "a row expires early",
        (
            Edit(
                _CLOCKS, "if not machine.expirations.is_running and hosted.shard not in self._setting_ttls:", "if True:"
            ),
        ),
        seeds=10,
        include=("expiry", "quiet"),
    ),
    Mutant(
        "shard clock goes back",
        "34",
        "a row that was written later stays too long",
        (Edit(_EXPIRATIONS, "if clock_ms <= self.clock_ms:", "if clock_ms == self.clock_ms:"),),
        seeds=0,
        tests=("tests/core/shard/test_expiry.py",),
        why=_LATE,
    ),
    Mutant(
        "read does not wait for the shard clock",
        "34",
        "a client reads a row after its expiry",
        (
            Edit(
                _CLOCKS,
                "if expires_at == NEVER_MS or",
                "if True or",
            ),
        ),
        seeds=0,
        tests=("tests/core/node/test_shard_clocks.py",),
        why=_LATE,
    ),
    Mutant(
        "leader continues its own old clock",
        "34",
        "two clients hold a lock",
        (
            Edit(
                _CLOCKS,
                "if is_last and clock_ms >= applied_ms:",
                "if clock_ms >= applied_ms:",
            ),
        ),
        seeds=0,
        tests=("tests/core/node/test_lock_faults.py",),
        why="too rare for a few seeds",
    ),
)
