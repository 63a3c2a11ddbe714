"""The dependency graph finds each known anomaly of weaker isolation, and no others."""

import pytest

from zkv.testing.checkers.serializability import ReadRange, ReadRow, Transaction, violations

X, Y = ("bank", b"x"), ("bank", b"y")
OLD = Transaction("old", 0, 1, "done", writes={X: b"x1", Y: b"y1"}, versions={X: 1, Y: 2})
X1, Y1 = ReadRow(1, b"x1"), ReadRow(2, b"y1")


def check(*history: Transaction) -> str:
    return "\n".join(violations([OLD, *history]))


def test_serial_history_has_no_violation() -> None:
    first = Transaction("a", 10, 20, "done", reads={X: X1}, writes={X: b"x2"})
    second = Transaction("b", 30, 40, "done", reads={X: ReadRow(5, b"x2"), Y: Y1}, writes={Y: b"y2"})
    assert check(first, second) == ""


def test_concurrent_transactions_may_have_the_order_of_their_reads() -> None:
    writer = Transaction("a", 10, 50, "done", reads={X: X1}, writes={X: b"x2", Y: b"y2"}, versions={Y: 7})
    reader = Transaction("b", 20, 60, "done", reads={X: X1, Y: Y1})
    assert check(writer, reader) == ""


def test_lost_update_is_found() -> None:
    one, other = (Transaction(name, 10, 50, "done", reads={X: X1}, writes={X: name.encode()}) for name in "ab")
    assert "a read bank/x in version 1, before b wrote it" in check(one, other)


def test_write_skew_is_found() -> None:
    both = {X: X1, Y: Y1}
    one = Transaction("a", 10, 50, "done", reads=both, writes={X: b"x2"})
    other = Transaction("b", 10, 50, "done", reads=both, writes={Y: b"y2"})
    assert check(one, other).splitlines() == [
        "these transactions have no order:",
        "    a read bank/y in version 2, before b wrote it",
        "    b read bank/x in version 1, before a wrote it",
    ]


def test_read_of_half_a_transaction_is_found() -> None:
    writer = Transaction("a", 10, 50, "unknown", reads={X: X1, Y: Y1}, writes={X: b"x2", Y: b"y2"})
    reader = Transaction("b", 20, 60, "done", reads={X: ReadRow(8, b"x2"), Y: Y1})
    assert "b read bank/y in version 2, before a wrote it" in check(writer, reader)


def test_new_row_in_a_range_that_was_read_is_found() -> None:
    absent = ReadRow(0, None)
    ranges = [ReadRange("bank", b"n", b"o", {})]
    one, other = (
        Transaction(name, 10, 50, "done", {key: absent}, ranges, {key: name.encode()})
        for name, key in (("a", ("bank", b"n1")), ("b", ("bank", b"n2")))
    )
    assert "a read bank/n2 in version 0, before b wrote it" in check(one, other)


def test_stale_read_is_found() -> None:
    writer = Transaction("a", 10, 20, "done", reads={X: X1}, writes={X: b"x2"})
    reader = Transaction("b", 30, 40, "done", reads={X: X1})
    assert "b began later, at 0.000000 s" in check(writer, reader)
    reader.began_ns = 20
    assert check(writer, reader) == ""


@pytest.mark.parametrize(
    ("row", "effect", "what"),
    [
        (ReadRow(9, b"x2"), "none", "returned that nothing was written"),
        (ReadRow(9, b"x3"), "done", "no transaction wrote"),
        (ReadRow(9, b"x1"), "done", "but another read showed version"),
    ],
)
def test_impossible_value_is_found(row: ReadRow, effect: str, what: str) -> None:
    writer = Transaction("a", 10, 20, "none" if effect == "none" else "done", reads={X: X1}, writes={X: b"x2"})
    assert what in check(writer, Transaction("b", 10, 40, "done", reads={X: row}))


def test_commands_of_a_pipeline_keep_their_order() -> None:
    """Two clients send `SET mine; GET theirs` at the same time. At least one of them sees the other's key."""
    keys = [("", b"ada"), ("", b"bob")]
    sets = [Transaction("SET", 0, 9, "done", writes={key: b"1"}, versions={key: 1}) for key in keys]
    gets = [Transaction("GET", 0, 9, "done", reads={key: ReadRow(0, None)}) for key in reversed(keys)]
    assert violations([*sets, *gets]) == []
    gets[0].after, gets[1].after = sets[:1], sets[1:]
    [found] = violations([*sets, *gets])
    assert "SET was sent before GET" in found
