"""Spares a person the timeout at a local port on which nothing listens.

A program always gets its whole timeout, because it may have started the cluster a moment ago.
"""

import os
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkv.errors import Unavailable

_PROBE_S: Final = 0.2
_WAITING_OPTIONS: Final = ("--timeout", "--wait")


def refuse_closed_ports(address: str) -> None:
    """Raise Unavailable if a person has typed this command without asking it to wait, and the ports are closed."""
    if _is_typed() and not any(word.startswith(_WAITING_OPTIONS) for word in sys.argv) and is_closed(address):
        advice = "start the cluster with `zkv up`, or give its --address; --timeout waits for a cluster that starts"
        raise Unavailable(f"nothing listens at {address}", advice=advice)


def is_closed(address: str) -> bool:
    """Whether each HOST:PORT of the list is on loopback and refuses connections."""
    import socket  # not for the command of a program

    from zkv.core.protocol.addresses import is_loopback

    for one in map(str.strip, address.split(",")):
        host, _, port = one.rpartition(":")
        if not is_loopback(one):
            return False
        try:
            socket.create_connection((host.strip("[]"), int(port)), _PROBE_S).close()
        except ConnectionRefusedError:
            continue
        except OSError:
            pass
        return False
    return True


def _is_typed() -> bool:
    """Whether this process is the only job of an interactive shell. Another job can be a cluster that starts.

    Only such a shell makes a command the leader of the terminal's foreground group, and not of the session.
    """
    own, shell = os.getpid(), os.getppid()
    try:
        if os.tcgetpgrp(2) != own or os.getsid(0) == own:
            return False
    except OSError:  # no terminal
        return False
    with suppress(OSError):  # only Linux lists children
        jobs = Path(f"/proc/{shell}/task/{shell}/children").read_text().split()
        return all(os.getpgid(int(pid)) == own for pid in jobs)
    return True
