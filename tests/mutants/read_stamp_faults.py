"""Faults in the stamps of reads, in the checks that rest on them, and in what transactions reserve."""

from tests.mutants.mutant import Edit, Mutant

_CHECKS = "zkv/documents/store/transactions/conflict_checks.py"
_SCANS = "zkv/documents/store/reading/transaction_scans.py"
_MOMENT = "zkv/core/client/transactions/read_moment.py"
_STAMPS = "zkv/core/node/transactions/read_stamps.py"
_DELETIONS = "zkv/core/shard/recent_deletions.py"
_ROWS = "zkv/core/shard/shard_rows.py"
_RESERVED = "zkv/core/formats/reserved_rows.py"

_OF_ATTEMPTS = "tests/documents/store/test_discarded_attempts.py"
_OF_GAPS = "tests/documents/store/test_gaps.py"
_OF_REPETITIONS = "tests/documents/store/test_repetitions.py"
_OF_MOMENT = "tests/core/client/test_read_moment.py"
_OF_NODE = "tests/core/node/test_read_stamps.py"
_OF_QUEUE = "tests/growth/test_transactions.py::test_hot_document_is_a_queue_and_repeats_no_unrelated_transaction"
_TWO_MOMENTS = "an attempt of a transaction sees two moments"


def _tested(name: str, test: str, file: str, old: str, new: str) -> Mutant:
    why = "few seeds have a write at that step"
    return Mutant(name, "88", _TWO_MOMENTS, (Edit(file, old, new),), seeds=0, tests=(test,), why=why)


def _simulated(name: str, test: str, file: str, old: str, new: str) -> Mutant:
    include = ("crossed", "document transactions", "split", "merge", "leader change")
    return Mutant(name, "88", _TWO_MOMENTS, (Edit(file, old, new),), seeds=200, tests=(test,), include=include)


def _slower(name: str, test: str, file: str, old: str, new: str) -> Mutant:
    breaks, why = "transactions are repeated without need", "the results stay right"
    return Mutant(name, "74", breaks, (Edit(file, old, new),), seeds=0, tests=(test,), why=why)


FAULTS = (
    _simulated(
        "operations return unchecked reads",
        _OF_ATTEMPTS,
        "zkv/documents/store/transactions/transaction.py",
        "if self.conflict or not self._reads.is_checked:",
        "if self.conflict:",
    ),
    _simulated(
        "keys of inserts are no reads",
        _OF_ATTEMPTS,
        "zkv/documents/store/transactions/transaction.py",
        "self._reads.add_rows(rows)",
        "self._reads.add_rows({key: rows[key] for key in shown})",
    ),
    _simulated("stamp of a page ignores gaps", _OF_ATTEMPTS, _MOMENT, "has_gaps=True", "has_gaps=False"),
    _simulated("deletions are not remembered", _OF_NODE, _ROWS, "if self.deletions is not None and ", "if False and "),
    _simulated(
        "reply without a stamp shows the moment", _OF_MOMENT, _MOMENT, "return not replies.unstamped", "return True"
    ),
    _simulated("unknown epoch shows the moment", _OF_MOMENT, _MOMENT, "get(epoch, -1)", "get(epoch, since)"),
    _tested("stamp of rows ignores absent ones", _OF_ATTEMPTS, _MOMENT, "has_gaps=None in rows", "has_gaps=False"),
    _tested("versions of two epochs are compared", _OF_MOMENT, _MOMENT, "len(set(epochs)) == 1 and ", ""),
    _tested("moment is that of the latest reply", _OF_MOMENT, _MOMENT, "min([span.until", "max([span.until"),
    _tested("deletion has the version of the last stamp", _OF_NODE, _DELETIONS, "self._stamped + 1", "self._stamped"),
    _tested("forgotten deletion counts for no key", _OF_NODE, _DELETIONS, "get(key, self._floor)", "get(key, 0)"),
    _tested("forgotten deletion counts for no range", _OF_NODE, _DELETIONS, "default=self._floor", "default=0"),
    _tested(
        "expired row is an old gap", _OF_NODE, "zkv/core/shard/expiry/visibility.py", "self.has_hidden = True", "pass"
    ),
    _tested(
        "epoch outlasts a change of the range", _OF_NODE, _ROWS, "self.follow, self.deletions, ", "self.follow, _, "
    ),
    _tested(
        "stamp is ahead of the engine",
        _OF_NODE,
        _STAMPS,
        "if machine.is_stored():\n        deletions = ",
        "if True:\n        deletions = ",
    ),
    _tested("reservation is stamped before its turn's deletions", _OF_NODE, _STAMPS, " or machine.rows.changed:", ":"),
    _tested(
        "unreserved rows ignore locks",
        _OF_NODE,
        "zkv/core/node/grants/reserved_rows.py",
        "0) for key in keys_to_read(group)]",
        "0) for key in group.read]",
    ),
    _tested("check of a range misses a deletion", _OF_ATTEMPTS, _SCANS, "return not left", "return True"),
    _tested("check of a range misses a newer row", _OF_ATTEMPTS, _SCANS, "version > check.newest", "False"),
    _tested("gaps are checked like rows", _OF_GAPS, _CHECKS, "(not self.ranges and all(self.rows.values()))", "True"),
    _tested(
        "no commit checks unproven gaps",
        _OF_GAPS,
        _CHECKS,
        "        yield from self._check_by_commit()\n\n    def _read",
        "\n    def _read",
    ),
    _tested(
        "rows from before the moment has moved count as checked",
        _OF_REPETITIONS,
        _CHECKS,
        "self.fetched.clear()",
        "pass",
    ),
    _tested("hot read confirms changed rows", _OF_ATTEMPTS, _CHECKS, "self.rows.items() <= versions.items()", "True"),
    Mutant(
        "unreserved rows need no right",
        "88",
        "the user of one app reads the documents of another",
        (Edit("zkv/core/node/app_rights/request_needs.py", "in keys_to_read(group):", "in group.read:"),),
        seeds=0,
        tests=("tests/core/node/test_app_rights.py",),
        why="simulated clients read only their own apps",
    ),
    _slower("counts of collections are reserved", _OF_REPETITIONS, _RESERVED, "(is_read and found", "(found"),
    _slower(
        "counts of tasks are reserved",
        "tests/core/apps/tasks/test_repeated_jobs.py",
        _RESERVED,
        "is_read or not is_task_bookkeeping(key)",
        "True",
    ),
    _slower("no read becomes hot", _OF_QUEUE, "zkv/core/client/transactions/hot_rows.py", "if contested:", "if False:"),
)
