"""Faults in the reservations of repeated transactions."""

from tests.mutants.mutant import Edit, Mutant

_SHARD = "zkv/core/node/grants/shard_reservations.py"
_TESTS = ("tests/core/node/test_reservations.py", "tests/core/client/test_repeated.py")
_STALE = "a repeated transaction reads an old row"


def _tested(name: str, breaks: str, edit: Edit) -> Mutant:
    return Mutant(name, "74", breaks, (edit,), seeds=0, tests=_TESTS, why="the commit or a validation usually hides it")


FAULTS = (
    Mutant(
        "writes ignore reservations",
        "74",
        "a slow transaction starves beside a writer",
        (Edit(_SHARD, "if not others or all(", "if True or all("),),
        seeds=5,
        tests=_TESTS,
        include=("crossed", "reservations"),
    ),
    _tested("reservation has rows with a lock", _STALE, Edit(_SHARD, "may_read = not is_locked and ", "may_read = ")),
    _tested("reservation has rows without a lease", _STALE, Edit(_SHARD, " and leader.takes_lease_read(now_ms)", "")),
    _tested(
        "repeated commit is refused for a reservation",
        "a commit that has taken effect is reported as refused",
        Edit(_SHARD, "if group.retry or not isinstance", "if not isinstance"),
    ),
    _tested(
        "keys do not rest after a reservation",
        "holders keep a writer waiting all the time",
        Edit(_SHARD, "        self._rest(reservation, reservation.delays_since_ms, only_for_readers=False)\n", ""),
    ),
    _tested(
        "extension begins a reservation",
        "a holder overtakes a write that waits",
        Edit(_SHARD, "if is_new and request.is_extension:", "if False:"),
    ),
    _tested(
        "rows that are read ahead are not validated",
        "a report shows half of a transaction",
        Edit("zkv/core/client/transactions/reserved_attempt.py", "    yield from ahead.validation()\n", ""),
    ),
    _tested(
        "later reads count as read ahead",
        "a report shows half of a transaction",
        Edit("zkv/core/client/transactions/transaction.py", " and self.validated.issuperset(self.checks)", ""),
    ),
)
