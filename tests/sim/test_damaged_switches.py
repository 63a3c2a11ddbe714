"""A restore replaces all its tables or none, also if the only copy of a shard is damaged meanwhile (rule 76)."""

import pytest

from tests.sim.lost_machines import Machines
from zkv.core.client import admin
from zkv.core.protocol.messages import LossRequest
from zkv.core.protocol.staging import StageTable, SwitchTables
from zkv.core.shard.commands import EFFECT_NONE
from zkv.core.shard.recovery import RECOVERY_STEP
from zkv.core.shardmap.messages import Partitioner
from zkv.core.staged_names import Staged

pytestmark = pytest.mark.slow

STAGED = {name: Staged(1, name).name for name in ("t", "u")}


def loaded() -> tuple[Machines, SwitchTables]:
    site = Machines(nodes=1, coordinators=1)
    site.call(admin.create_table("u", 2, replicas=1, shards=1))
    for name, staged in STAGED.items():
        site.ask(site.leader.address, StageTable(1, 3, staged, Partitioner.RANGE, 1, 0, (), 0))
        site.put("old", name)
        site.put("new", staged)
    return site, SwitchTables(2, {one: site.leader.core.state.map.table(one).table for one in STAGED.values()}, 0)


def stop_with_damage(site: Machines, table: str) -> None:
    node, known = site.nodes[0], site.leader.core.state.map
    (info,) = known.shards_of(known.table(table).table)
    node.machine.data_dir.unreadable = node.host.hosted[info.shard].machine.row_ranges()
    node.kill()


def restart(site: Machines) -> None:
    site.nodes[0].start()
    site.run_for(3_000)


def accept_loss(site: Machines) -> None:
    (source,) = site.plan().shards
    order = LossRequest(0, "accept", source.info.shard, source.info.membership.version + RECOVERY_STEP)
    site.call(admin.losses(order, source.node))
    site.run_for(3_000)


@pytest.mark.rule(76, cases=["t-False"])
@pytest.mark.parametrize(("table", "is_recovered"), [("t", False), (STAGED["t"], False), (STAGED["t"], True)])
def test_damage_before_the_decision_changes_nothing(table: str, is_recovered: bool) -> None:
    site, switch = loaded()
    stop_with_damage(site, table)
    restart(site)
    if is_recovered:
        accept_loss(site)
    assert site.ask(site.leader.address, switch).effect == EFFECT_NONE
    site.put("later", "u")
    assert site.has("old", table="u")


def test_switch_names_later_damage_and_ends_after_the_recovery() -> None:
    site, switch = loaded()
    stop_with_damage(site, "t")
    site.ask(site.leader.address, switch)
    restart(site)
    assert "zkv recover cluster" in site.ask(site.leader.address, switch).what
    accept_loss(site)
    site.until(lambda: not site.leader.core.state.map.staged)
    assert all(site.has("new", table=name) and not site.has("old", table=name) for name in STAGED)
