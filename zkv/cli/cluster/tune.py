"""`zkv tune`: show or change the settings of the balancer, the scrub and elections."""

from typing import Annotated, Literal

import typer
from msgspec import structs

import zkv
from zkv.cli import options as o
from zkv.cli.cluster.status import load_cluster_state
from zkv.cli.render import print_json, show_fields
from zkv.cli.units import duration_option, size_option
from zkv.core.client import admin
from zkv.core.protocol import settings as s
from zkv.errors import InvalidRequest

_SWITCH_TEXTS: dict[int | None, str | None] = {True: "on", False: "off", None: None}
RateOption = Annotated[
    int | None, size_option(help="Snapshot bytes per second and node: at least 1 MiB, or 0 for no limit.")
]
HotOption = Annotated[
    str | None,
    typer.Option(
        metavar="REQUESTS|off", help="Split shards above this request rate, if they are a large part of a node's load."
    ),
]
ElectionOption = Annotated[
    float | None, duration_option(step="ms", help="Least silence of a leader before an election: 600ms to 5s.")
]
ScrubOption = Annotated[
    int | None, size_option(takes_off=True, help="Bytes per second at which a node reads its rows to find damage.")
]
ScrubEveryOption = Annotated[
    int | None, duration_option(step="s", help="Least time between the starts of two scrubs of a node.")
]
HistoryOption = Annotated[
    int | None, size_option(help="Changes that a shard keeps for streams and backups: 16 MiB to 16 GiB.")
]


def tune(
    balance: Annotated[
        Literal["on", "off"] | None, typer.Option(help="Balance replicas, bytes and requests over the nodes.")
    ] = None,
    grace: Annotated[
        float | None, duration_option(step="ms", help="Time without heartbeats after which replicas are rebuilt.")
    ] = None,
    moves: Annotated[
        int | None, typer.Option(metavar="N", min=1, max=64, help="Concurrent replica moves per node.")
    ] = None,
    rate: RateOption = None,
    split: Annotated[
        int | None, size_option(takes_off=True, help="Split shards above this size: at least 64 KiB.")
    ] = None,
    merge: Annotated[int | None, size_option(takes_off=True, help="Merge cold neighbours up to this size.")] = None,
    hot: HotOption = None,
    hot_for: Annotated[
        float | None, duration_option(step="ms", help="Time above --hot before a shard is split.")
    ] = None,
    cold: Annotated[
        float | None, duration_option(step="ms", help="Time with few requests before small neighbours merge.")
    ] = None,
    gather: Annotated[
        Literal["on", "off"] | None, typer.Option(help="Move leaders to one of the nodes that compete for cores.")
    ] = None,
    scrub: ScrubOption = None,
    scrub_every: ScrubEveryOption = None,
    election: ElectionOption = None,
    history: HistoryOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Show or change the settings of the balancer, the scrub and elections.

    The settings cover balancing, the rebuild of lost replicas, and automatic splits and merges. Without options,
    the command shows them. The grace period begins again when another coordinator becomes leader.

    Splits by load need two nodes and --balance on. Neighbours merge only below a quarter of --split and of --hot.
    Leaders gather only with --balance on.

    Example: zkv tune --balance off --grace 5m --split 2GiB
    Example: zkv tune --split off --hot 5000
    """
    wanted = {
        s.BALANCE: _is_on(balance),
        s.GRACE_MS: grace,
        s.MOVES_PER_NODE: moves,
        s.SNAPSHOT_RATE: rate,
        s.SPLIT_BYTES: split,
        s.MERGE_BYTES: merge,
        s.SPLIT_REQUESTS: _number_or_off("--hot", hot),
        s.HOT_MS: hot_for,
        s.COLD_MS: cold,
        s.GATHERS: _is_on(gather),
        s.SCRUB_RATE: scrub,
        s.SCRUB_EVERY_S: scrub_every,
        s.ELECTION_MS: election,
        s.HISTORY_BYTES: history,
    }
    request = admin.set_settings(wanted) if any(value is not None for value in wanted.values()) else None
    with o.connected(address, timeout) as client:
        if request is not None:
            client.ask(request).result()
        row = _tuning_of(client)
    if as_json:
        print_json(row)
    else:
        show_fields(row)


def _tuning_of(client: zkv.Client) -> dict[str, object]:
    """Return the settings as a row. Those outside the shard map are None without a leading coordinator."""
    in_map, state = structs.asdict(client.shard_map().tuning), load_cluster_state(client)
    row: dict[str, object] = {}
    for name, setting in [(name, one) for name, one in s.SETTINGS.items() if one.is_tuned]:
        value = in_map.get(name, state.threshold(name))
        if setting.is_switch:
            row["gather" if setting == s.GATHERS else name] = _SWITCH_TEXTS[value]
        elif setting.is_in_ms:
            row[name.removesuffix("_ms") + "_s"] = None if value is None else value / 1_000
        else:
            row[name] = value
    return row


def _is_on(text: str | None) -> bool | None:
    return None if text is None else text == "on"


def _number_or_off(option: str, text: str | None) -> int | None:
    if text is None or text == "off":
        return None if text is None else 0
    if not (text.isascii() and text.isdigit()):
        raise InvalidRequest(f"{option} takes a number or off, not {text!r}")
    return int(text)
