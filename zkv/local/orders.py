"""Orders to a running `zkv up`, such as to kill a node, and its replies.

Both are files in its data directory. So the rights on that directory decide which users give orders, and file systems
without sockets work, too.
"""

import os
import time
from collections.abc import Callable
from contextlib import suppress
from enum import StrEnum
from pathlib import Path
from typing import Final

import msgspec

from zkv.errors import NotPossible, Timeout, ZkvError
from zkv.local.data_dir import is_locked

_REPLY_S: Final = 60.0
_POLL_S: Final = 0.05


class Action(StrEnum):
    """What to do with a node."""

    ADD = "add"
    STOP = "stop"
    KILL = "kill"
    START = "start"


class Order(msgspec.Struct):
    """An action on one node. `node` is empty for ADD, because `zkv up` chooses the name."""

    action: Action
    node: str = ""


class Done(msgspec.Struct, tag=True):
    """The process has started or ended. `course_port`: the node's port for the course's routes; 0: none.

    `was_running`: an order to start the node has found its process still there, and has done nothing.
    """

    node: str
    coordinators: list[str]
    course_port: int
    was_running: bool = False


class _Refused(msgspec.Struct, tag=True):
    what: str
    advice: str


def give_order(data: Path, order: Order) -> Done:
    """Write an order for the `zkv up` of this directory, wait for its reply, and return that.

    Raises NotPossible if no `zkv up` runs there or it refuses the order, and Timeout after a minute.
    """
    request, reply = data / f"up.{os.getpid()}.order", data / f"up.{os.getpid()}.reply"
    _require_up(data)
    reply.unlink(missing_ok=True)
    _write(request, order)
    try:
        end_s = time.monotonic() + _REPLY_S
        while not reply.exists():
            _require_up(data)
            if time.monotonic() > end_s:
                raise Timeout(f"`zkv up` has not replied within {_REPLY_S:g} s", advice="see its log", effect="unknown")
            time.sleep(_POLL_S)
        outcome: Done | _Refused = msgspec.json.decode(reply.read_bytes(), type=Done | _Refused)
    finally:
        request.unlink(missing_ok=True)
        reply.unlink(missing_ok=True)
    if isinstance(outcome, _Refused):
        raise NotPossible(outcome.what, advice=outcome.advice)
    return outcome


def execute_orders(data: Path, execute: Callable[[Order], Done]) -> None:
    """Execute the waiting orders, and write their replies. `execute` raises ZkvError to refuse one."""
    for request in sorted(data.glob("up.*.order")):
        outcome: Done | _Refused
        try:
            text = request.read_bytes()
            request.unlink()
            outcome = execute(msgspec.json.decode(text, type=Order))
        except ZkvError as error:
            outcome = _Refused(error.what, error.advice)
        except (OSError, ValueError) as error:
            outcome = _Refused(f"`zkv up` cannot execute the order: {error}", "try again")
        with suppress(OSError):  # a full disk must not stop the cluster; the caller gets a Timeout
            _write(request.with_suffix(".reply"), outcome)


def drop_orders(data: Path) -> None:
    """Delete the orders and replies of an earlier run."""
    for path in data.glob("up.[0-9]*.*"):
        path.unlink(missing_ok=True)


def _require_up(data: Path) -> None:
    if not is_locked(data):
        advice = (
            "start it, or give its --data or --ha; "
            "if honcho or foreman runs the cluster, stop that first: `zkv up` continues with the same data"
        )
        raise NotPossible(f"no `zkv up` runs in {data}", advice=advice)


def _write(path: Path, content: msgspec.Struct) -> None:
    """Write the file under another name and rename it, so that the reader sees all of it or nothing."""
    part = path.with_name(f"{path.name}.part")
    part.write_bytes(msgspec.json.encode(content))
    part.replace(path)
