"""Membership changes: one voter or learner at a time (Raft 6; rule 11).

A membership takes effect when its entry is applied. A leader proposes a change only after it has applied the previous
one and committed an entry of its own term. No replica campaigns with a committed, unapplied change. Two majorities in
use at the same time therefore differ by at most one change, and share a voter.
"""

import msgspec

from zkv.core.raft.messages import Member, Membership
from zkv.ids import ReplicaId

_decoder = msgspec.msgpack.Decoder(Membership)

encode_membership = msgspec.msgpack.Encoder().encode


def decode_membership(payload: bytes) -> Membership:
    """Decode the payload of a membership entry. Raises ValueError for anything else."""
    return _decoder.decode(payload)


def voter_ids(membership: Membership) -> frozenset[ReplicaId]:
    """The replica ids of the voters."""
    return frozenset(member.replica for member in membership.voters)


def find(membership: Membership, replica: ReplicaId) -> Member | None:
    """The voter or learner with that id, or None."""
    for member in membership.voters:
        if member.replica == replica:
            return member
    for member in membership.learners:
        if member.replica == replica:
            return member
    return None


def changed(membership: Membership, change: str, member: Member) -> Membership | str:
    """The membership after `change`, the same object if nothing changes, or the reason why the change is invalid.

    "learn" adds a learner, "promote" makes a learner a voter, and "remove" removes either. "renew" only raises the
    version, which invalidates all commands for the previous version.
    """
    current = find(membership, member.replica)
    match change:
        case "learn":
            if current is not None:
                return membership
            return _next(membership, membership.voters, (*membership.learners, member))
        case "promote":
            if current is None:
                return f"replica {member.replica} is not a learner of this group"
            if current in membership.voters:
                return membership
            return _next(membership, (*membership.voters, current), _without(membership.learners, current))
        case "remove":
            if current is None:
                return membership
            voters = _without(membership.voters, current)
            if not voters:
                return f"replica {member.replica} is the only voter"
            return _next(membership, voters, _without(membership.learners, current))
        case "renew":
            return _next(membership, membership.voters, membership.learners)
        case _:
            return f"unknown membership change: {change!r}"


def _next(membership: Membership, voters: tuple[Member, ...], learners: tuple[Member, ...]) -> Membership:
    return Membership(version=membership.version + 1, voters=voters, learners=learners)


def _without(members: tuple[Member, ...], removed: Member) -> tuple[Member, ...]:
    return tuple(member for member in members if member.replica != removed.replica)
