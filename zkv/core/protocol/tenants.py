"""The question that precedes the first tenant that a client creates. Protocol version 9."""

from zkv.core.message import Message


class MayCreateTenants(Message, tag=253, frozen=True, gc=False):
    """Client to coordinator: whether all nodes know the rows of tenants. The reply is AdminOk, or AdminError."""

    id: int
