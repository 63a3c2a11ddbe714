"""`zkv tune`: show or change the settings of the balancer, the scrub and elections."""

from typing import Annotated, Literal

import typer

import zkv
from zkv.cli import options as o
from zkv.cli.cluster.status import load_cluster_state
from zkv.cli.render import print_json, show_fields
from zkv.core.client import admin
from zkv.core.client.request import AdminRequest
from zkv.errors import InvalidRequest

RateOption = Annotated[
    int | None,
    typer.Option(metavar="BYTES", min=0, help="Snapshot bytes per second and node: at least 1 MiB, or 0 for no limit."),
]
HotOption = Annotated[
    str | None,
    typer.Option(
        metavar="REQUESTS|off", help="Split shards above this request rate, if they are a large part of a node's load."
    ),
]
ElectionOption = Annotated[
    float | None, typer.Option(metavar="SECONDS", help="Least silence of a leader before an election: 0.6 to 5.")
]
ScrubOption = Annotated[
    str | None,
    typer.Option(metavar="BYTES|off", help="Bytes per second at which a node reads its rows to find damage."),
]
ScrubEveryOption = Annotated[
    int | None, typer.Option(metavar="SECONDS", min=0, help="Least time between the starts of two scrubs of a node.")
]


def tune(
    balance: Annotated[
        Literal["on", "off"] | None, typer.Option(help="Balance replicas, bytes and requests over the nodes.")
    ] = None,
    grace: Annotated[
        float | None,
        typer.Option(metavar="SECONDS", min=0, help="Time without heartbeats after which replicas are rebuilt."),
    ] = None,
    moves: Annotated[
        int | None, typer.Option(metavar="N", min=1, max=64, help="Concurrent replica moves per node.")
    ] = None,
    rate: RateOption = None,
    split: Annotated[
        str | None,
        typer.Option(metavar="BYTES|off", help="Split shards above this size: at least 64 KiB."),
    ] = None,
    merge: Annotated[
        str | None, typer.Option(metavar="BYTES|off", help="Merge cold neighbours up to this size.")
    ] = None,
    hot: HotOption = None,
    hot_for: Annotated[
        float | None, typer.Option(metavar="SECONDS", min=0, help="Time above --hot before a shard is split.")
    ] = None,
    cold: Annotated[
        float | None,
        typer.Option(metavar="SECONDS", min=0, help="Time with few requests before small neighbours merge."),
    ] = None,
    gather: Annotated[
        Literal["on", "off"] | None, typer.Option(help="Move leaders to one of the nodes that compete for cores.")
    ] = None,
    spread: Annotated[Literal["on"] | None, typer.Option(help="Always on, unless an older coordinator leads.")] = None,
    scrub: ScrubOption = None,
    scrub_every: ScrubEveryOption = None,
    election: ElectionOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Show or change the settings of the balancer, the scrub and elections.

    The settings cover balancing, the rebuild of lost replicas, and automatic splits and merges. Without options,
    the command shows them. The grace period begins again when another coordinator becomes leader.

    Splits by load need two nodes and --balance on. Neighbours merge only below a quarter of --split and of --hot.
    Leaders gather only with --balance on.

    Example: zkv tune --balance off --grace 300
    Example: zkv tune --split off --hot 5000
    """
    split_bytes, merge_bytes = _number_or_off("--split", split), _number_or_off("--merge", merge)
    split_requests = _number_or_off("--hot", hot)
    requests: list[AdminRequest[None]] = []
    if (balance, grace, moves, rate) != (None, None, None, None):
        is_on = None if balance is None else balance == "on"
        requests.append(admin.change_settings(balance=is_on, grace_s=grace, moves_per_node=moves, bytes_per_s=rate))
    if split_bytes is not None:
        requests.append(admin.set_split_size(split_bytes))
    if merge_bytes is not None:
        requests.append(admin.set_merge_size(merge_bytes))
    if (split_requests, hot_for) != (None, None):
        requests.append(admin.set_load_split(split_requests, hot_for))
    if cold is not None:
        requests.append(admin.set_merge_delay(cold))
    if gather is not None:
        requests.append(admin.set_gathering(is_on=gather == "on"))
    if (scrub, scrub_every) != (None, None):
        requests.append(admin.set_scrub(_number_or_off("--scrub", scrub), scrub_every))
    if election is not None:
        requests.append(admin.set_election_time(election))
    if spread is not None:
        requests.append(admin.finish_upgrade())
    _apply(requests, address, timeout, as_json=as_json)


def _apply(requests: list[AdminRequest[None]], address: str, timeout: float, *, as_json: bool) -> None:
    with o.connected(address, timeout) as client:
        for request in requests:
            client.ask(request).result()
        row = _tuning_of(client)
    if as_json:
        print_json(row)
    else:
        show_fields(row)


def _tuning_of(client: zkv.Client) -> dict[str, object]:
    """Return the settings as a row. Thresholds, `gather` and `spread` are None without a leading coordinator."""
    tuning, state = client.shard_map().tuning, load_cluster_state(client)
    return {
        "balance": "on" if tuning.balance else "off",
        "grace_s": tuning.grace_ms / 1_000,
        "moves_per_node": tuning.moves_per_node,
        "bytes_per_s": tuning.bytes_per_s,
        "split_bytes": state.threshold("split_bytes"),
        "split_requests": state.threshold("split_requests"),
        "merge_bytes": state.threshold("merge_bytes"),
        "hot_s": None if (hot_ms := state.threshold("hot_ms")) is None else hot_ms / 1_000,
        "cold_s": None if (cold_ms := state.threshold("cold_ms")) is None else cold_ms / 1_000,
        "gather": None if (gathers := state.threshold("gathers")) is None else "on" if gathers else "off",
        "spread": None if (spreads := state.threshold("spreads")) is None else "on" if spreads else "off",
        "scrub_bytes_per_s": state.threshold("scrub_bytes_per_s"),
        "scrub_every_s": state.threshold("scrub_every_s"),
        "election_s": None if (election_ms := state.threshold("election_ms")) is None else election_ms / 1_000,
    }


def _number_or_off(option: str, text: str | None) -> int | None:
    if text is None or text == "off":
        return None if text is None else 0
    if not (text.isascii() and text.isdigit()):
        raise InvalidRequest(f"{option} takes a number or off, not {text!r}")
    return int(text)
