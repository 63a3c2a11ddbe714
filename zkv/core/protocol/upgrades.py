"""The question whether an upgrade of the cluster has ended."""

from zkv.core.message import Message


class RequireNewClients(Message, tag=184, frozen=True, gc=False):
    """Client to coordinator: reply AdminOk, or NotPossible while clients of the previous protocol may still write."""

    id: int
