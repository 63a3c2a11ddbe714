"""`zkv recover map`: rebuild a lost shard map from the nodes where the coordinators cannot decide that alone."""

from typing import Annotated

import msgspec
import typer

from zkv.cli import options as o
from zkv.cli.render import print_json
from zkv.core.protocol.messages import AdminError, RecoverMap, StatsRequest, StatusAnswer
from zkv.errors import NotPossible, Timeout
from zkv.net.direct_request import ask_directly, status_timeout_s


class FoundCluster(msgspec.Struct, frozen=True):
    """What the nodes of one cluster have reported to a coordinator without a map."""

    cluster: str
    nodes: tuple[str, ...]
    tables: int
    shards: int
    problems: tuple[str, ...]


class _Status(msgspec.Struct, frozen=True):
    """The fields of a coordinator's status that `zkv recover map` uses.

    `recovery` lists the clusters whose nodes have registered, or is None if the coordinator has a shard map.
    """

    leading: bool = False
    recovery: tuple[FoundCluster, ...] | None = None


def recover_map(
    cluster: Annotated[
        str, typer.Option("--cluster", metavar="ID", help="Cluster to recover, if there are several.")
    ] = "",
    yes: o.YesOption = False,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Rebuild the shard map after the loss of all coordinators' data directories.

    Start the coordinators with empty directories first. The command shows what the nodes have reported and what is
    missing, and prompts for confirmation. No data is deleted. A missing node stays in the map as down. If only missing
    nodes know a table, it counts as dropped: its transactions lose the writes that other tables have not applied yet.

    Example: zkv recover map --address 10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400
    """
    leader, found = _find_leader(address.split(","), timeout)
    if as_json:
        print_json({"recovery": msgspec.to_builtins(found)})
    for one in found if not as_json else ():
        print(f"cluster {one.cluster}: {one.tables} tables, {one.shards} shards, nodes {', '.join(one.nodes)}")
        for problem in one.problems:
            print(f"  {problem}")
    chosen = [one for one in found if not cluster or one.cluster == cluster.lower()]
    if len(chosen) != 1:
        what = "several clusters have registered" if chosen else "no node of such a cluster has registered"
        raise NotPossible(what, advice="choose one with --cluster" if chosen else "start the nodes, then try again")
    name = chosen[0].cluster
    o.confirm(f"Recover the map of cluster {name}?", yes=yes, effect=f"recovers the map of cluster {name}")
    reply = ask_directly(leader, RecoverMap(1, int(name, 16)), timeout)
    if isinstance(reply, AdminError):
        raise NotPossible(reply.what, advice="see `zkv recover map`")
    if reply is None:
        raise Timeout(f"no answer from {leader} within {timeout:g} s", effect="unknown", advice="see `zkv status`")


def _find_leader(addresses: list[str], timeout_s: float) -> tuple[str, tuple[FoundCluster, ...]]:
    """Ask each address, and return that of the leading coordinator without a map, with the clusters it has found.

    Raises NotPossible if there is no such coordinator.
    """
    answers = {
        address: ask_directly(address, StatsRequest(1), status_timeout_s(timeout_s))
        for address in map(str.strip, addresses)
    }
    for address, answer in answers.items():
        if isinstance(answer, StatusAnswer):
            status = msgspec.msgpack.decode(answer.metrics, type=_Status)
            if status.leading and status.recovery is not None:
                return address, status.recovery
    raise NotPossible(
        f"no leading coordinator at {', '.join(answers)} lacks a shard map",
        advice="see `zkv coordinators`; give the addresses of all coordinators",
    )
