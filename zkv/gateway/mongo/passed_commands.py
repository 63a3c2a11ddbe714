"""The form in which a worker passes a command to another: the frame, and who has sent it."""

from collections.abc import Sequence
from typing import Any

from zkv.gateway.access.logins import Login
from zkv.gateway.mongo.call import Gateway, Peer


def sender_of(gateway: Gateway, peer: Peer) -> list[object]:
    """Describe a connection for another worker, which checks the rights of its login itself."""
    return [
        gateway.access.rules.version,
        peer.id,
        peer.address,
        peer.remote,
        peer.application,
        peer.login,
        peer.is_mongos,
    ]


async def peer_of(gateway: Gateway, sender: Sequence[Any]) -> Peer:
    """Return the connection that `sender_of` has described, once this worker knows the same users."""
    version, number, address, remote, application, login, is_mongos = sender
    stalls = gateway.stalls.count
    await gateway.access.await_version(version)
    return Peer(
        number,
        address,
        remote,
        application,
        login and Login(*login),
        is_mongos=is_mongos,
        is_of_other_worker=True,
        stalls=stalls,
    )
