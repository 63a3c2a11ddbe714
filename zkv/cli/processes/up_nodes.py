"""`zkv up add|stop|kill|start`: asks the running `zkv up` to change a node, and waits for the effect."""

import time
from collections.abc import Callable
from math import inf
from pathlib import Path
from typing import Final

import zkv
from zkv.core.shardmap.messages import NodeState
from zkv.errors import InvalidRequest, Timeout, Unavailable
from zkv.local.cluster_log import LOG_FILE
from zkv.local.orders import Action, Order, give_order
from zkv.local.ports import is_free
from zkv.net.keys import ADMIN_FILE

_STATE_S: Final = 30.0
_PORT_S: Final = 3.0  # the gateway follows the shard map; another program can have the port
_STAYS_UP_S: Final = 2.0  # the map still shows a node as up for a moment after it was killed
_POLL_S: Final = 0.2


def change_node(data: Path, action: Action, node: str | None) -> None:
    """Tell the `zkv up` that runs in `data` to add, stop, kill or start a node, and print the node's new state.

    It first waits until the shard map shows that state. Raises InvalidRequest, NotPossible or Timeout.
    """
    if (action is Action.ADD) != (node is None):
        raise InvalidRequest("`add` takes no NODE; `stop`, `kill` and `start` need one, such as node3")
    done = give_order(data, Order(action, node or ""))
    runs = action in (Action.ADD, Action.START)
    state = "up" if runs else "down"
    keys = data / ADMIN_FILE if (data / ADMIN_FILE).exists() else None

    def has_state() -> bool:
        nonlocal done
        if done.was_running:  # a killed process can take seconds to end, and only then can another start
            done = give_order(data, Order(Action.START, done.node))
        try:
            with zkv.connect(*done.coordinators, timeout_s=2.0, keys=keys) as client:
                nodes = client.shard_map().nodes
        except Timeout, Unavailable:
            return False
        return runs == any(info.node == done.node and info.state is NodeState.UP for info in nodes)

    if not _wait(has_state, _STATE_S, _STAYS_UP_S if runs else 0.0):
        change = "was started" if runs else "has ended"
        what = f"{done.node} {change}, but the coordinator has not marked it {state} within {_STATE_S:g} s"
        raise Timeout(what, advice=f"see `zkv nodes` and {data / LOG_FILE}")
    has_port = done.course_port and _wait(lambda: is_free(done.course_port) != runs, _PORT_S)
    print(f"{done.node} is {state}" + (f"; course port {done.course_port}" if has_port and runs else ""))


def _wait(condition: Callable[[], bool], within_s: float, for_s: float = 0.0) -> bool:
    """Wait until the condition has held for `for_s` without a break. Returns False if `within_s` passes first."""
    end_s, since_s = time.monotonic() + within_s, inf
    while (now_s := time.monotonic()) < end_s:
        since_s = min(since_s, now_s) if condition() else inf
        if now_s - since_s >= for_s:
            return True
        time.sleep(_POLL_S)
    return False
