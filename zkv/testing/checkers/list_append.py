"""Checks transactions that append unique elements to lists and read whole lists, for strict serializability.

The final lists give the order of all appends. So the length of a list is its version, and `serializability` finds the
cycles (as in Elle: Kingsbury and Alvaro 2020).
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from zkv.errors import Effect
from zkv.testing.checkers import serializability
from zkv.testing.checkers.history import ENDLESS_NS
from zkv.testing.checkers.serializability import ReadRow, Transaction

Elements = tuple[str, ...]


@dataclass(slots=True)
class ListTransaction:
    """One command or transaction. `reads` has the lists as they were before its own appends."""

    name: str
    began_ns: int
    ended_ns: int = ENDLESS_NS
    effect: Effect = "unknown"
    appends: dict[str, str] = field(default_factory=dict)
    reads: dict[str, Elements] = field(default_factory=dict)


def violations(history: Sequence[ListTransaction], final: Mapping[str, Elements]) -> list[str]:
    """Describe the violations in the history. `final` has each list as it was read after all transactions.

    Serializability is checked only if no element is lost, doubled or misread, and then at most one cycle is described.
    """
    places = {(key, element): place for key, elements in final.items() for place, element in enumerate(elements, 1)}
    found = [*_wrong_elements(history, final)]
    for transaction in history:
        found += _wrong_appends(transaction, places)
        found += _wrong_reads(transaction, final)
    return found or serializability.violations([_with_versions(transaction, places) for transaction in history])


def _wrong_elements(history: Sequence[ListTransaction], final: Mapping[str, Elements]) -> Iterator[str]:
    appended = {pair for transaction in history for pair in transaction.appends.items()}
    for key, elements in final.items():
        for element, count in Counter(elements).items():
            if (key, element) not in appended:
                yield f"{key} has {element}, which no transaction appended to it"
            elif count > 1:
                yield f"doubled: {key} has {element} {count} times"


def _wrong_appends(transaction: ListTransaction, places: Mapping[tuple[str, str], int]) -> Iterator[str]:
    missing = [key for key, element in transaction.appends.items() if (key, element) not in places]
    if transaction.effect == "done" and missing:
        yield f"lost: {transaction.name} was acknowledged, but {missing[0]} lacks its element"
    elif transaction.effect == "none" and len(missing) < len(transaction.appends):
        yield f"{transaction.name} returned that nothing was written, but has appended its element"
    elif 0 < len(missing) < len(transaction.appends):
        yield f"torn: {transaction.name} has appended to some lists, but not to {missing[0]}"


def _wrong_reads(transaction: ListTransaction, final: Mapping[str, Elements]) -> Iterator[str]:
    for key, elements in transaction.reads.items():
        if final[key][: len(elements)] != elements:
            yield f"{transaction.name} read {key} as {list(elements)}, which is not the beginning of {list(final[key])}"


def _with_versions(transaction: ListTransaction, places: Mapping[tuple[str, str], int]) -> Transaction:
    versions = {
        ("", key.encode()): places[key, new] for key, new in transaction.appends.items() if (key, new) in places
    }
    return Transaction(
        transaction.name,
        transaction.began_ns,
        transaction.ended_ns if transaction.effect == "done" else ENDLESS_NS,
        "done" if versions else transaction.effect,
        reads={
            ("", key.encode()): ReadRow(len(elements), elements[-1].encode() if elements else None)
            for key, elements in transaction.reads.items()
        },
        writes={("", key.encode()): element.encode() for key, element in transaction.appends.items()},
        versions=versions,
    )
