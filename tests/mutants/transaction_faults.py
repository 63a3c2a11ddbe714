"""Faults in transactions: atomic batches, locks, commit records."""

from tests.mutants.mutant import Edit, Mutant

_RARE = "few seeds have such a fault at that moment"
_APPLY = "zkv/core/shard/atomic_apply.py"
_LOCKS = "zkv/core/shard/transactions/locks.py"
_SHARD_TESTS = ("tests/core/shard/test_transactions.py",)
_PART_TESTS = ("tests/core/client/test_large_commits.py",)
_SCENARIOS = ("tests/scenarios/test_scenarios.py",)

FAULTS = (
    Mutant(
        "the last page ignores locks after its rows",
        "32",
        "a scan misses a row of a committed transaction",
        (Edit("zkv/core/node/transactions/page_locks.py", "if not page.more or type(group)", "if type(group)"),),
        tests=("tests/core/node/test_page_locks.py",),
    ),
    Mutant(
        "a page of a queue continues beyond its locked key",
        "32",
        "a scan misses a job of a committed transaction",
        (Edit("zkv/core/node/transactions/page_locks.py", "more=True, resume=locked", "more=True"),),
        tests=("tests/core/node/test_page_locks.py",),
    ),
    Mutant(
        "transactions ignore locks",
        "26",
        "two transactions change what the other one relies on",
        (Edit(_APPLY, "        if holders:\n", "        if holders and not holders:\n"),),
        seeds=5,
        include=("transactions",),
    ),
    Mutant(
        "a transaction locks no rows that it only reads",
        "26",
        "write skew between two shards",
        (Edit(_APPLY, 'reads.append((key, key + b"\\0"))', "pass"),),
        seeds=10,
        include=("quiet", "transactions"),
    ),
    Mutant(
        "the versions that a transaction has read are not checked",
        "29",
        "lost updates",
        (Edit(_APPLY, "return found if holds else Failed(ConditionError.VERSION, found)", "return found"),),
        seeds=5,
        include=("transactions",),
    ),
    Mutant(
        "the ranges that a transaction has read are not checked",
        "29",
        "rows appear in a range that a concurrent transaction relies on",
        (
            Edit(
                _APPLY,
                "return newest if (rows, newest) == (check.rows, check.newest) else",
                "return newest if newest >= 0 else",
            ),
        ),
        seeds=0,
        tests=("tests/core/shard/test_atomic_batch.py::test_range_fingerprint_covers_rows_of_engine_and_turn",),
        why="few seeds write into a range between its read and the commit",
        include=("transactions",),
    ),
    Mutant(
        "an atomic batch with a failed condition is applied",
        "29",
        "a part of a transaction takes effect",
        (
            Edit(
                _APPLY,
                "if results and type(results[0]) is Failed:",
                "if False:",
            ),
        ),
        seeds=5,
        include=("transactions",),
    ),
    Mutant(
        "the abort of a transaction is not stored",
        "26",
        "a late commit takes effect in one shard",
        (
            Edit(
                "zkv/core/shard/transactions/resolution.py",
                "session.store(transaction.sequence, (Failed(ConditionError.ABORTED, 0),))",
                "pass",
            ),
        ),
        seeds=5,
        include=("transactions",),
    ),
    Mutant(
        "reads ignore locks",
        "27",
        "a read returns the value from before an acknowledged transaction",
        (Edit("zkv/core/node/read_service.py", "        if holders:\n", "        if holders and not holders:\n"),),
        seeds=5,
        include=("transactions",),
    ),
    Mutant(
        "the commit record is deleted at the first release",
        "30",
        "the other participants abort a committed transaction",
        (
            Edit(
                "zkv/core/shard/transactions/locks.py",
                "CommitRecord(record.key, remaining(record.participants, some))",
                "CommitRecord(record.key, ())",
            ),
        ),
        seeds=0,
        tests=_SHARD_TESTS,
        why=_RARE,
    ),
    Mutant(
        "a locked read does not wait for the commit shard",
        "32",
        "a read returns the value from before an acknowledged transaction",
        (
            Edit(
                "zkv/core/node/transactions/locked_reads.py",
                "return self._not_committed.get(transaction, 0) > read.number",
                "return True",
            ),
        ),
        seeds=0,
        tests=_SCENARIOS,
        why=_RARE,
    ),
    Mutant(
        "a prepared write gets no new version at the commit",
        "33",
        "two changes have the same version",
        (
            Edit(
                "zkv/core/shard/state_machine.py",
                "self.counter = self.last_part_version = self.rows.put_prepared(changes, held, self.counter)",
                "self.rows.put_prepared(changes, held, self.counter - 1)",
            ),
        ),
        seeds=10,
        include=("quiet", "transactions"),
    ),
    Mutant(
        "a snapshot is valid although the log has grown",
        "35",
        "a snapshot has a part of a transaction",
        (
            Edit(
                "zkv/core/node/read_views/read_views.py",
                " or hosted.replica.last != pin.shard.last:",
                ":",
            ),
        ),
        seeds=0,
        tests=("tests/core/node/test_read_views.py",),
        why=_RARE,
    ),
    Mutant(
        "an entry ends several parts and applies one",
        "54",
        "a large transaction takes effect in part",
        (Edit(_LOCKS, "[: 1 if is_committed else _DROPPED_PARTS]", "[:_DROPPED_PARTS]"),),
        seeds=5,
        include=("quiet", "transactions", "parts"),
    ),
    Mutant(
        "a later outcome replaces the first one",
        "54",
        "a shard applies some parts and drops the others",
        (Edit(_LOCKS, "        is_committed = self.decided.get(transaction, is_committed)\n", ""),),
        seeds=0,
        tests=("tests/core/shard/test_parts.py",),
        why="it needs the drop of a table amid the parts",
    ),
    Mutant(
        "a release is reported before the last part",
        "30, 54",
        "a snapshot lacks the parts that are not applied yet",
        (
            Edit(
                "zkv/core/node/transactions/resolutions.py",
                "if notice.transaction in hosted.machine.transactions.prepared:",
                "if False:",
            ),
        ),
        seeds=0,
        tests=_PART_TESTS,
        why=_RARE,
    ),
    Mutant(
        "a changefeed begins amid the parts",
        "54",
        "a change stream reports an update as an insert",
        (Edit(_LOCKS, "return any(self.decided.values())", "return any(self.decided.values()) and False"),),
        seeds=0,
        tests=_PART_TESTS,
        why=_RARE,
    ),
    Mutant(
        "half an operation is committed",
        "26",
        "an update changes only some of its documents",
        (Edit("zkv/core/client/transactions/transaction.py", "        if self._incomplete:", "        if False:"),),
        seeds=0,
        tests=("tests/documents/store/test_joined.py",),
        why="no load catches such an error",
    ),
    Mutant(
        "assumed rows are not validated",
        "26",
        "a caller gets an exception that rests on a key being new",
        (
            Edit(
                "zkv/documents/store/joined_documents.py",
                "documents.conflict or has_assumed",
                "documents.conflict",
            ),
        ),
        seeds=0,
        tests=("tests/documents/store/test_assumptions.py",),
        why="few seeds have an order with a duplicate key",
    ),
    Mutant(
        "read accepts a wrong assumption",
        "26",
        "a query returns a document that cannot be inserted",
        (
            Edit(
                "zkv/documents/store/transactions/transaction.py",
                'if (rows[key] or (0, b""))[0] != version:',
                "if False:",
            ),
        ),
        seeds=0,
        tests=("tests/documents/store/test_assumptions.py",),
        why="few seeds have an order with a duplicate key",
    ),
)
