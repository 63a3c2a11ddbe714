"""Faults in the shard clock and in the expiry of rows and documents."""

from tests.mutants.mutant import Edit, Mutant

_EXPIRATIONS = "zkv/core/shard/expiry/expirations.py"
_CLOCKS = "zkv/core/node/shard_clocks.py"
_DELETIONS = "zkv/core/shard/expiry/deletions.py"
_LOCKS = "zkv/core/shard/transactions/locks.py"
_KEEPS_WRITTEN_ROW = "(key in writers and not writers[key].is_blind(key))"
_IN_ROWS = "tests/core/shard/test_expiry_in_rows.py"
_SEARCH = "tests/core/node/test_expiry_search.py"
_LATE = "the simulator does not bound the time for which a row stays after its expiry"
_STORE = "zkv/documents/store"


def _of_documents(name: str, file: str, old: str, new: str) -> Mutant:
    edits, tests = (Edit(file, old, new),), ("tests/sim/test_expired_documents.py",)
    breaks = "an app sees an expired document, or loses a live one"
    return Mutant(name, "111", breaks, edits, tests=tests, include=("crossed", "expired documents"))


FAULTS = (
    Mutant(
        "the clock in a batch is not applied",
        "34",
        "a TTL counts from an old clock, so its row expires early",
        (Edit("zkv/core/shard/state_machine.py", "entry.payload[0] == records.CLOCKED:", "False:"),),
        tests=("tests/core/node/test_clock_in_batch.py",),
    ),
    Mutant(
        "renewal leaves the expiry time of a lock",
        "34",
        "a client gets a lock that its holder has renewed",
        (
            Edit(
                "zkv/core/shard/atomic_apply.py",
                "overlay.extend_ttl(self._partition(operation.key), operation.ttl_ms)",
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
        "Expire deletes each named row",
        "34",
        "a client gets a lock that its holder has renewed",
        (Edit(_DELETIONS, "if expiry_of(stored) > entry.horizon_ms or self._is_locked(key):", "if False:"),),
        seeds=10,
        include=("expiry", "quiet"),
        tests=(_IN_ROWS,),
    ),
    Mutant(
        "prepare leaves the gone rows that it locks",
        "34",
        "an expired row returns",
        (Edit(_DELETIONS, "self._delete(turn, sorted(gone))", "pass"),),
        seeds=0,
        tests=(_IN_ROWS,),
        why="a transaction must lock a row between its expiry and its deletion",
    ),
    Mutant(
        "lock of a blind put keeps its row",
        "34",
        "an expired row returns",
        (Edit(_LOCKS, _KEEPS_WRITTEN_ROW, "key in writers"),),
        seeds=0,
        tests=(_IN_ROWS,),
        why="a transaction must lock a row between its expiry and its deletion",
    ),
    Mutant(
        "each prepared write counts as blind",
        "34",
        "a row expires while a transaction relies on it, and its increment loses the TTL",
        (Edit(_LOCKS, _KEEPS_WRITTEN_ROW, "False"),),
        seeds=0,
        tests=(_IN_ROWS,),
        why="a row must expire between the prepare and the commit",
    ),
    Mutant(
        "target of a merge does not log its clock",
        "34",
        "a merged row expires early",
        (Edit(_CLOCKS, "return self._advance(hosted, machine, must_log=True)", "return True"),),
        seeds=0,
        tests=(_SEARCH,),
        why="too rare for a few seeds",
    ),
    Mutant(
        "rows that the heap has dropped are never searched",
        "34",
        "expired rows fill the disk",
        (Edit("zkv/core/node/expiry/due_rows.py", "at_ms = self.unread[0]", "at_ms = NEVER_MS"),),
        seeds=0,
        tests=(_SEARCH,),
        why="a seed must draw a small heap, or change a leader before a row expires",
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
    _of_documents(
        "update revives an expired document",
        f"{_STORE}/writing/pending_documents.py",
        "stored = None  # the commit of an upsert deletes it",
        "pass",
    ),
    _of_documents(
        "write deletes the live owner of its key",
        f"{_STORE}/writing/expired_owners.py",
        "if expiry.has(stored.document):",
        "if True:",
    ),
    _of_documents(
        "count has the expired documents", f"{_STORE}/operations/counts.py", "opened)) - len(expired)", "opened))"
    ),
    _of_documents(
        "documents expire by the client's clock",
        f"{_STORE}/catalogue/state.py",
        "self.given_time or EnvironmentTime(",
        "EnvironmentTime(",
    ),
)
