"""Eras of terms keep out the members that an operator has given up (rule 84).

Such members can return, and elect a leader among themselves. So a replica that continues alone begins a new era of
terms, and ignores all messages of earlier eras. It does not reply, because a reply would teach the sender its term.
"""

from typing import Final

_TERM_BITS: Final = 32  # elections alone never leave an era


def era_of(term: int) -> int:
    """Return how often the Raft group had continued from one replica by this term."""
    return term >> _TERM_BITS


def first_term_of_next_era(term: int) -> int:
    """Return the term from which a replica continues alone."""
    return (era_of(term) + 1) << _TERM_BITS
