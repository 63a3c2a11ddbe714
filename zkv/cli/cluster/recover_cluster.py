"""`zkv recover cluster`: asks the running processes, and carries out the plan of `core.coordinator.recovery.plan`."""

import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final

import zkv
from zkv.cli import options as o
from zkv.cli.cluster.last_resort import continue_from, finish, since_when
from zkv.core.coordinator.recovery.plan import (
    RecoveryPlan,
    ShardSource,
    known_addresses,
    omitted_processes,
    plan_recovery,
)
from zkv.core.protocol import versions
from zkv.core.protocol.cluster_recovery import Survey, SurveyRequest
from zkv.core.protocol.messages import AdminError, Hello, Welcome
from zkv.core.raft.eras import era_of
from zkv.core.shard.descriptor import ShardState
from zkv.errors import AccessDeniedError, NotPossible, Timeout
from zkv.lost_parts.losses import Loss
from zkv.net.direct_request import ask_directly, status_timeout_s

_POLL_S: Final = 0.5
_WAIT_S: Final = 60.0  # for one step
_THREADS: Final = 16
_REPEAT: Final = "see the logs, and repeat this command"


def recover_cluster(
    yes: o.YesOption = False, address: o.AddressOption = o.ADDRESS, timeout: o.TimeoutOption = o.TIMEOUT_S
) -> None:
    """Continue after the loss of a majority of machines, or of all sound copies of a shard.

    First start all surviving processes, and the new ones with empty data directories. The command finds the best copy
    of the shard map and of each stopped shard, shows what may be lost, and prompts for confirmation. Repeat it after an
    interruption. In a secured cluster, it needs the administrator's key file.

    Example: zkv recover cluster --address 10.0.0.1:7400
    """
    plan, running = _confirmed_plan({one.strip() for one in address.split(",")}, timeout, yes=yes)
    if plan.order is not None:
        reply = ask_directly(plan.address, plan.order, timeout)
        if isinstance(reply, AdminError):
            raise NotPossible(reply.what, advice="repeat this command")
        plan = _plan_with_leader(running, timeout)
        print("The coordinators have the shard map again.", flush=True)
    with o.connected(plan.address, timeout) as client:
        while plan.shards:  # a split in a recovered log adds a further shard
            with ThreadPoolExecutor(_THREADS) as threads:
                list(threads.map(partial(_continue, client), plan.next_shards))
            print(f"Recovered shards: {len(plan.next_shards)}.", flush=True)
            plan = _plan_with_leader(running, timeout)
        _finish(client, plan)


def _confirmed_plan(given: set[str], timeout_s: float, *, yes: bool) -> tuple[RecoveryPlan, list[str]]:
    """Show the plan and ask. Return it with the addresses of the running processes.

    If the plan omits processes, they are asked again after the confirmation. If one has started, the plan is made anew.
    """
    confirmed: tuple[RecoveryPlan, list[str]] | None = None
    named: list[str] = []
    while True:
        surveys = _find_processes(given, timeout_s)
        plan = plan_recovery(surveys)
        omitted = omitted_processes(plan, surveys, given) if plan.order is not None else []
        if confirmed is not None:
            if omitted == named:
                return confirmed
            print("The running processes have changed, and so has the plan.")
        _show(plan, omitted)
        if plan.order is not None or plan.shards:
            o.confirm("Recover the cluster?", yes=yes, effect="recovers the cluster, and accepts these losses")
        confirmed, named = (plan, list(surveys)), omitted
        if not omitted:
            return confirmed


def _continue(client: zkv.Client, source: ShardSource) -> None:
    continue_from(client, source.info.shard, source.node, is_damaged=not source.copy.is_sound)


def _find_processes(addresses: set[str], timeout_s: float) -> dict[str, Survey]:
    """Ask these addresses and all that the replies name. Return the replies by address."""
    surveys: dict[str, Survey] = {}
    asked: set[str] = set()
    while addresses:
        surveys |= _ask_all(sorted(addresses), timeout_s)
        asked |= addresses
        addresses = known_addresses(surveys.values()) - asked
    return surveys


def _ask_all(addresses: list[str], timeout_s: float) -> dict[str, Survey]:
    with ThreadPoolExecutor(_THREADS) as threads:
        replies = list(threads.map(lambda address: _ask(address, timeout_s), addresses))
    return {address: reply for address, reply in zip(addresses, replies, strict=True) if reply is not None}


def _ask(address: str, timeout_s: float) -> Survey | None:
    """Return the survey of one process, or None if it is down. A process that runs is never taken for a lost one."""
    welcome = ask_directly(address, Hello(1, versions.PROTOCOL_VERSION, 0), status_timeout_s(timeout_s))
    if not isinstance(welcome, Welcome):
        return None
    if not versions.is_compatible(welcome.protocol):
        what = versions.version_mismatch(welcome.node, welcome.protocol, "this command")
        raise NotPossible(what, advice="start that process with this release")
    reply = ask_directly(address, SurveyRequest(1), timeout_s)
    if isinstance(reply, AdminError):
        raise AccessDeniedError("this command needs the administrator's key", advice="use --keys admin.keys")
    if not isinstance(reply, Survey):
        raise Timeout(f"{welcome.node} has not reported within {timeout_s:g} s", effect="unknown", advice=_REPEAT)
    return reply


def _plan_with_leader(addresses: list[str], timeout_s: float) -> RecoveryPlan:
    """Return the plan once a coordinator leads and has published its shards. No further node is given up unasked."""
    end = time.monotonic() + _WAIT_S
    while time.monotonic() < end:
        plan = plan_recovery(_ask_all(addresses, timeout_s))
        if plan.is_published:
            return plan
        time.sleep(_POLL_S)
    what = f"no coordinator has a shard map that fits the running nodes after {_WAIT_S:g} s"
    raise Timeout(what, effect="unknown", advice=f"check the --join of the nodes; {_REPEAT}")


def _show(plan: RecoveryPlan, omitted: list[str]) -> None:
    if plan.order is not None:
        names, nodes = ", ".join(plan.coordinator.group), ", ".join(plan.order.survivors)
        print(f"Coordinators: {names} continue. All others are removed from the group.")
        for line in omitted:
            print(f"  Left out: {line}.")
        print("  If one is still starting, wait for it before you confirm, or use `zkv coordinators add` afterwards.")
        print(f"Shard map: {plan.coordinator.name} rebuilds it from version {plan.order.map_version}, with {nodes}.")
        print("  Later changes of tables, users and settings are lost.")
        if plan.order.lost:
            print(f"Nodes: the old data of {', '.join(plan.order.lost)} will not be used, even if it returns.")
    for source in plan.shards:
        table = plan.map.tables[source.info.table].name
        print(f"Shard {source.info.shard} of table {table} continues on {source.node}: {_loss_of(source)}.")
    for info in plan.without_copy:
        print(f"Shard {info.shard} of table {plan.map.tables[info.table].name} has no usable copy on a running node.")
        if plan.order is not None and any(voter.node in plan.order.lost for voter in info.membership.voters):
            print("  Its copies cannot be used after the recovery. If their nodes can return, start them first.")


def _loss_of(source: ShardSource) -> str:
    losses = [] if source.copy.is_sound else ["its damaged rows are lost"]
    if len(source.info.membership.voters) > 1:
        losses.append(f"writes {since_when(source.copy.complete_ms_ago)} may be missing")
    return ", and ".join(losses)


def _finish(client: zkv.Client, plan: RecoveryPlan) -> None:
    """Delete what has lost a part, also after an earlier run. Raises NotPossible if a shard cannot continue."""
    recovered = [info for info in plan.map.shards.values() if era_of(info.term) and info.state == ShardState.ACTIVE]
    finish(client, [Loss(info.table, info.start, info.end, is_outdated=True) for info in recovered])
    if plan.without_copy:
        tables = ", ".join(sorted({plan.map.tables[info.table].name for info in plan.without_copy}))
        advice = "start their nodes unless the recovery excluded them, or drop the tables (docs/operate/emergencies.md)"
        raise NotPossible(f"these tables have shards without a usable copy: {tables}", advice=advice)
    if plan.unrepaired:
        commands = ", ".join(f"`zkv recover shard {one.info.shard} --from {one.node}`" for one in plan.unrepaired)
        advice = f"a sound copy may still catch up; if `zkv health --wait 600` fails, run {commands}"
        raise NotPossible("some shards have neither a leader nor a majority of sound copies", advice=advice)
    print("No shard waits for a recovery. `zkv health --wait 600` ends when all copies are rebuilt.")
