"""The order of faults, derived from the seed. Each kind occurs once before any is repeated."""

from collections.abc import Iterator, Sequence
from random import Random

from zkv.errors import InvalidRequest
from zkv.lab.chaos.fault_kinds import FAULTS, Needs


def select_kinds(
    kinds: Sequence[str], present: set[Needs], absent: dict[Needs, str]
) -> tuple[list[str], dict[str, str]]:
    """Return the wanted kinds of fault that are possible here, and the reason for each one that is not.

    An empty `kinds` means all kinds. Raises InvalidRequest for an unknown kind, or if none is possible.
    """
    unknown = [kind for kind in kinds if kind not in FAULTS]
    if unknown:
        raise InvalidRequest(f"no such fault: {', '.join(unknown)}", advice=f"the kinds are {', '.join(FAULTS)}")
    wanted = list(kinds or FAULTS)
    skipped = {kind: absent[FAULTS[kind].needs] for kind in wanted if FAULTS[kind].needs not in present}
    possible = [kind for kind in wanted if kind not in skipped]
    if not possible:
        reasons = "; ".join(f"{kind}: {reason}" for kind, reason in skipped.items())
        others = ", ".join(kind for kind, fault in FAULTS.items() if fault.needs in present)
        raise InvalidRequest(f"none of these faults can be injected ({reasons})", advice=f"this run can have {others}")
    return possible, skipped


def fault_sequence(kinds: Sequence[str], rng: Random) -> Iterator[str]:
    """Yield the kinds of fault without end, in rounds that each contain all kinds in a new random order."""
    while True:
        round_kinds = list(kinds)
        rng.shuffle(round_kinds)
        yield from round_kinds
