"""The messages about the end of an upgrade."""

from zkv.core.message import Message


class FinishUpgrade(Message, tag=185, frozen=True, gc=False):
    """Client to coordinator: record the coordinator's protocol as finished, if all servers have stated it."""

    id: int


class RequireNewClients(Message, tag=184, frozen=True, gc=False):
    """Client to coordinator: reply AdminOk, or NotPossible while OLD_CLIENTS is on. See `features.RANKS_UNASKED`."""

    id: int
