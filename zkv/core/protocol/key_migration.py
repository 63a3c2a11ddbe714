"""How a running cluster moves to keys: the steps of a process, and the second port that accepts keys meanwhile.

A CURVE socket accepts no connections without keys. A process with `--accept-plain` therefore listens at two ports.
`zkv keys enforce` moves all processes together: none begins a step before all have completed the one before it.
"""

from enum import IntEnum
from typing import Final

from zkv.core.message import Message
from zkv.core.protocol.addresses import PORT_MAX

SECURED_DISTANCE: Final = 500


class KeyStep(IntEnum):
    """What a process accepts, and how it connects to others."""

    PLAIN = 1  # accepts connections with and without keys, and connects without
    CONNECT = 2  # connects with keys, to the secured ports
    CLOSE = 3  # accepts only keys, at both ports
    ENFORCED = 4  # connects to the usual ports, as every secured process; after a restart, it has no second port

    @property
    def accepts_plain(self) -> bool:
        """Whether the process accepts connections without keys."""
        return self < KeyStep.CLOSE

    def may_become(self, step: "KeyStep") -> bool:
        """Whether the process may take this step next. It may return to PLAIN until it has closed its plain ports."""
        return step > self or (step is KeyStep.PLAIN and self.accepts_plain)


class SetKeyStep(Message, tag=104, frozen=True, gc=False):
    """`zkv keys enforce` to each process: take this step. None: only report the present one."""

    id: int
    step: KeyStep | None


class KeyStepAnswer(Message, tag=105, frozen=True, gc=False):
    """Reply to SetKeyStep. `unconnected`: the addresses of other processes to which this one has no connection.

    `plain_hosts`: the hosts with connections without keys.
    """

    id: int
    step: KeyStep
    unconnected: tuple[str, ...] = ()
    plain_hosts: tuple[str, ...] = ()


def secured_address(address: str) -> str:
    """Return the address at which a process with `--accept-plain` accepts keys: 500 above its port.

    It is 500 below the port if the sum would exceed 65,535.
    """
    host, _, port = address.rpartition(":")
    number = int(port)
    return f"{host}:{number + SECURED_DISTANCE if number + SECURED_DISTANCE <= PORT_MAX else number - SECURED_DISTANCE}"
