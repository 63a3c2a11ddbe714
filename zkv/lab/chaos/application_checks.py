"""Checks transfers, locks and rows with a TTL, from the records of `application_load`.

Each check is a pure function of the records. All times come from one clock. A record begins before its first request is
sent, and ends after the last reply.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec

from zkv.errors import Effect
from zkv.testing.checkers.expiry import ExpiringRow, Hold, lock_findings, row_findings
from zkv.testing.checkers.verdict import Evidence, Status, Verdict, worst

ROWS_WITH_TTL = "rows with an end"  # a key in the output of `zkv chaos --json`, so it cannot change


class Transfer(msgspec.Struct, frozen=True, tag=True):
    """A transaction that adds an entry to two accounts of a bank: the amount, and its negative."""

    name: str
    bank: int
    began_ns: int
    ended_ns: int
    effect: Effect


class Statement(msgspec.Struct, frozen=True, tag=True):
    """All accounts of a bank, as one transaction has read them. Each maps the names of transfers to amounts."""

    bank: int
    began_ns: int
    ended_ns: int
    accounts: list[dict[str, int]]


Record = Transfer | Statement | Hold | ExpiringRow


def check_applications(records: Sequence[Record]) -> tuple[Verdict, ...]:
    """Check the records, and return three verdicts: on transfers, on locks, and on rows with a TTL."""
    transfers, statements = _of_type(records, Transfer), _of_type(records, Statement)
    holds, rows = _of_type(records, Hold), _of_type(records, ExpiringRow)
    banks = [f"bank {transfer.bank}" for transfer in transfers if transfer.effect == "done"]
    return (
        _verdict("transfers", banks, _transfer_findings(transfers, statements)),
        _verdict("locks", [hold.lock for hold in holds], lock_findings(holds)),
        _verdict(ROWS_WITH_TTL, [row.key for row in rows if row.effect == "done"], row_findings(rows)),
    )


def outcomes(records: Iterable[Record]) -> dict[str, dict[str, int]]:
    """Count the records by operation (transfer, lock, expiring row) and by effect (done, none, unknown)."""
    counts: dict[str, Counter[str]] = {"transfer": Counter(), "lock": Counter(), "expiring row": Counter()}
    for record in records:
        if isinstance(record, Transfer):
            counts["transfer"][record.effect] += 1
        elif isinstance(record, ExpiringRow):
            counts["expiring row"][record.effect] += 1
        elif isinstance(record, Hold):
            counts["lock"]["done"] += 1
    return {kind: dict(counted) for kind, counted in counts.items() if counted}


def _of_type[R: (Transfer, Statement, Hold, ExpiringRow)](records: Iterable[Record], kind: type[R]) -> list[R]:
    return [record for record in records if isinstance(record, kind)]


def _verdict(checker: str, succeeded: Sequence[str], findings: Iterable[Evidence]) -> Verdict:
    """Combine the findings of one check. `succeeded` has the key of each successful operation.

    Without any successful operation, the verdict is UNKNOWN.
    """
    found = tuple(findings)
    if not succeeded:
        found += (Evidence("*", Status.UNKNOWN, "no operation has succeeded"),)
    return Verdict(checker, worst(finding.status for finding in found), len(succeeded), len(set(succeeded)), found)


def _transfer_findings(transfers: Sequence[Transfer], statements: Sequence[Statement]) -> Iterator[Evidence]:
    for bank in sorted({transfer.bank for transfer in transfers}):
        own = {transfer.name: transfer for transfer in transfers if transfer.bank == bank}
        read = sorted((statement for statement in statements if statement.bank == bank), key=lambda one: one.began_ns)
        if not read or read[-1].began_ns < max(transfer.ended_ns for transfer in own.values()):
            yield Evidence(f"bank {bank}", Status.UNKNOWN, "the accounts were not read after the last transfer")
        for statement in read:
            for what in _statement_faults(statement, own, read):
                when = f"read from {statement.began_ns} to {statement.ended_ns} ns"
                yield Evidence(f"bank {bank}", Status.VIOLATION, f"{what}; {when}")


def _statement_faults(
    statement: Statement, transfers: Mapping[str, Transfer], others: Iterable[Statement]
) -> Iterator[str]:
    """Describe the violations in one statement, which is one transaction's read of all accounts of a bank.

    The accounts must add up to 0, and each transfer must be in two accounts or in none. A transfer must be present if
    it was acknowledged or read before this read began, and absent if it failed without effect.
    """
    total = sum(sum(entries.values()) for entries in statement.accounts)
    if total:
        yield f"the accounts add up to {total}, not 0"
    counts = _entries(statement)
    required = {
        name
        for name, transfer in transfers.items()
        if transfer.effect == "done" and transfer.ended_ns < statement.began_ns
    }
    required.update(*(_entries(other) for other in others if other.ended_ns < statement.began_ns))
    for name in sorted(required - counts.keys()):
        yield f"transfer {name} is missing, although it had taken effect"
    for name, count in counts.items():
        if count != 2:
            yield f"transfer {name} has taken effect in {count} of 2 accounts"
        if name not in transfers or transfers[name].effect == "none":
            yield f"transfer {name} has taken effect, although its result was an error without effect"


def _entries(statement: Statement) -> Counter[str]:
    return Counter(name for entries in statement.accounts for name in entries)
