"""Derives the names, ports and directories of the nodes of `zkv node --nodes` from the settings of the first."""

from dataclasses import replace

from zkv import limits
from zkv.core.protocol.addresses import PORT_MAX
from zkv.errors import StartError
from zkv.ids import node_on
from zkv.server.block_cache import default_cache_bytes
from zkv.server.settings import NodeSettings
from zkv.storage.data_dir import further_directories


def settings_of(first: NodeSettings, number: int, total: int) -> NodeSettings:
    """Return the settings of the node with this number, from 1. The nodes divide the block cache."""
    return replace(
        first,
        id=node_on(first.id, number),
        data=first.data / node_on("", number),
        listen=_shifted(first.listen, number - 1),
        advertise=_shifted(first.advertise, number - 1),
        metrics=_shifted(first.metrics, number - 1),
        block_cache=first.block_cache // total if first.block_cache else default_cache_bytes(nodes=total),
    )


def check_nodes(first: NodeSettings, total: int) -> None:
    """Raise StartError if so many nodes lack names or ports, or if the data of a further node would stay unused."""
    if len(node_on(first.id, total)) > limits.TABLE_NAME_CHARACTERS_MAX:
        raise StartError(f"the name {node_on(first.id, total)} is too long", advice="give a shorter --id")
    for address in filter(None, (first.listen, first.advertise, first.metrics)):
        if _port(address) + total - 1 > PORT_MAX:
            raise StartError(f"{total} nodes need {total} ports from {address} on", advice="choose a lower port")
    if first.metrics and 0 < abs(_port(first.metrics) - _port(first.listen)) < total:
        what = f"the ports of {total} nodes overlap with those of their metrics"
        raise StartError(what, advice=f"give --listen and --metrics ports that are at least {total} apart")
    stored = further_directories(first.data)
    if surplus := sorted([number for number in stored if number > total]):
        names = ", ".join([node_on(first.id, number) for number in surplus])
        paths = ", ".join([str(stored[number]) for number in surplus])
        raise StartError(
            f"--nodes {total} would leave the replicas of {names} unused",
            advice=f"start with --nodes {surplus[-1]}; to run fewer, first use `zkv nodes drain` and "
            f"`zkv nodes remove` for each of these nodes, and then delete {paths}",
        )


def _port(address: str) -> int:
    return int(address.rpartition(":")[2])


def _shifted(address: str, by: int) -> str:
    return f"{address.rpartition(':')[0]}:{_port(address) + by}" if address else ""
