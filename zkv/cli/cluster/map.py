"""`zkv map watch`: print the shard map broadcasts of the coordinators."""

import time
from collections.abc import Iterator
from typing import Annotated

import msgspec
import typer
import zmq

from zkv.cli import options as o
from zkv.cli.units import duration_option
from zkv.core.protocol.key_migration import secured_address
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.messages import CoordinatorAddresses, MapDelta, MapVersion
from zkv.errors import BadFrame, InvalidRequest, Unavailable
from zkv.net import sockets
from zkv.net.clock import now_ms
from zkv.net.poller import Socket
from zkv.wire import codec

_WATCH_S_MAX = 365 * 24 * 3_600

app = typer.Typer(help="Watch the shard map.", no_args_is_help=True)


@app.callback()
def group() -> None:
    """Watch the shard map."""


@app.command()
def watch(
    count: Annotated[int | None, typer.Option(help="Stop after this number of broadcasts.", metavar="N", min=1)] = None,
    seconds: Annotated[float | None, duration_option("--for", help="Stop after this time.")] = None,
    changes: Annotated[bool, typer.Option("--changes", help="Print only changes, not the periodic beacons.")] = False,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Print the shard map broadcasts until Ctrl-C.

    Example: zkv map watch --changes
    """
    if seconds is not None and not 0 <= seconds <= _WATCH_S_MAX:
        raise InvalidRequest(f"--for takes 0 to {_WATCH_S_MAX} seconds, not {seconds:g}")
    with o.connected(address, timeout) as client:
        publishers = client.shard_map().publishers
    if not publishers:
        raise Unavailable("the shard map has no publisher address")
    shown = 0
    for message in _broadcasts(publishers, None if seconds is None else now_ms() + round(seconds * 1000)):
        if changes and isinstance(message, MapVersion):
            continue
        print(_as_json(message) if as_json else _as_text(message), flush=True)
        shown += 1
        if shown == count:
            return


def _broadcasts(publishers: tuple[str, ...], end_ms: int | None) -> Iterator[MapDelta | MapVersion]:
    """Subscribe to the coordinators, and yield their map changes and beacons until `end_ms`, or forever if None.

    A message that repeats the last one from another socket is left out, and so are lists of coordinator addresses.
    """
    context = sockets.context()
    # While the cluster moves to keys, a process accepts them at its secured port, or at both.
    secured = map(secured_address, publishers) if sockets.keys_of(context) is not None else ()
    subscribers = [sockets.subscriber(context, address) for address in (*publishers, *secured)]
    last: tuple[object, object] = (None, None)  # the message and its source
    try:
        for source, message in _received(subscribers, end_ms):
            is_repeated = message == last[0] and source is not last[1]
            if not is_repeated and not isinstance(message, CoordinatorAddresses):
                last = (message, source)
                yield message
    except BadFrame as error:
        raise Unavailable(f"cannot decode a broadcast from {', '.join(publishers)}: {error}") from error
    finally:
        for subscriber in subscribers:
            sockets.close(subscriber, clean=False)
        context.term()


def _received(subscribers: list[Socket], end_ms: int | None) -> Iterator[tuple[Socket, codec.Broadcast]]:
    """Yield each broadcast that arrives, decoded and with its socket, until `end_ms`, or forever if that is None."""
    poller = zmq.Poller()
    for source in subscribers:
        poller.register(source, zmq.POLLIN)
    while end_ms is None or now_ms() < end_ms:
        pause_ms = 1_000 if end_ms is None else max(0, min(1_000, end_ms - now_ms()))
        for source in subscribers:
            sockets.update_address(source)
        for source, _ in poller.poll(pause_ms):
            yield source, codec.decode_broadcast(source.recv())


def _as_json(message: MapDelta | MapVersion) -> str:
    kind = "beacon" if isinstance(message, MapVersion) else "mapdelta"
    fields = {"kind": kind} | msgspec.structs.asdict(message)
    return msgspec.json.encode(fields).decode()


def _as_text(message: MapDelta | MapVersion) -> str:
    clock = time.strftime("%H:%M:%S")
    if isinstance(message, MapVersion):
        return f"{clock} version {message.version}: no change"
    changes = [f"table {table.name} created" for table in message.tables]
    changes += [f"{node.node} at {node.address} is {node.state.name.lower()}" for node in message.nodes]
    changes += [_shard_text(shard) for shard in message.shards]
    changes += [f"table {number} dropped" for number in message.dropped_tables]
    changes += [f"{name} removed" for name in message.dropped_nodes]
    changes += [f"shard {number} removed" for number in message.dropped_shards]
    return f"{clock} version {message.version}: {'; '.join(changes) or 'no change'}"


def _shard_text(shard: ShardDescriptor) -> str:
    leader = shard.leader_member()
    role = f"leader {leader.node}" if leader is not None else "no leader"
    voters = " ".join(voter.node for voter in shard.membership.voters)
    return f"shard {shard.shard} {shard.state.name.lower()}, {role}, term {shard.term}, replicas on {voters}"
