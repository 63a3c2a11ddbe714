"""Faults in the shard map and in moves, splits, merges and balancing."""

from tests.mutants.mutant import Edit, Mutant

_TEST_SPLIT_OPERATOR = "tests/core/coordinator/test_split_operator.py"
_TEST_REPLICA_SCHEDULER = "tests/core/coordinator/test_replica_scheduler.py"
_TEST_MERGE = "tests/core/shard/test_merge.py"
_TEST_SCENARIOS = "tests/scenarios/test_scenarios.py"
_FOLLOWER = "zkv/core/shardmap/map_follower.py"
_SHARD_MAP = "zkv/core/shardmap/shard_map.py"
_REPLACE_OPERATOR = "zkv/core/coordinator/operators/replace.py"
_TEST_DROPS = "tests/core/coordinator/test_drops.py"
_FIRST_VERSIONS = "zkv/core/coordinator/admin/first_versions.py"
_DROP = "zkv/core/coordinator/operators/drop.py"
_INDEXED_MAP = "zkv/core/coordinator/state/indexed_map.py"
_MULTIRAFT = "zkv/core/multiraft/multiraft.py"
_STATE_MACHINE = "zkv/core/shard/state_machine.py"
_TEST_RETURN = "tests/sim/test_cluster_recovery.py::test_two_machines_that_return_together_are_kept_out"

FAULTS = (
    Mutant(
        "recovered replica stays in its era of terms",
        "84",
        "two returning nodes depose the recovered shard's leader",
        (Edit("zkv/core/raft/replica.py", "first_term_of_next_era(self.term)", "self.term + 1"),),
        seeds=0,
        tests=(_TEST_RETURN,),
        why="no seed brings lost machines back",
    ),
    Mutant(
        "given-up node ignores the notice of a recovery",
        "84",
        "two returning nodes acknowledge writes although they reach a survivor",
        (Edit("zkv/core/node/given_up_directories.py", "notice.incarnation == incarnation", "True"),),
        seeds=0,
        tests=(
            "tests/sim/test_cluster_recovery.py::test_returning_nodes_stop_for_good_if_they_reach_any_recovered_process",
        ),
        why="no seed brings lost machines back",
    ),
    Mutant(
        "source of a merge is recovered before its target",
        "23",
        "the target replaces acknowledged writes by its earlier copy",
        (Edit("zkv/core/coordinator/recovery/plan.py", " if one.info.shard not in self.merging]", "]"),),
        seeds=0,
        tests=("tests/sim/test_cluster_recovery.py::test_source_takes_no_write_that_its_target_would_replace",),
        why="no seed loses a majority of machines",
    ),
    Mutant(
        "delta applied over a gap",
        "25",
        "the shard map lacks one change forever",
        (
            Edit(_FOLLOWER, "if delta.version == held.version + 1:", "if delta.version > held.version:"),
            Edit(_SHARD_MAP, "if delta.version != self.version + 1:", "if delta.version <= self.version:"),
        ),
    ),
    Mutant(
        "old snapshot replaces a newer shard map",
        "25",
        "the node sends requests by an outdated shard map",
        (
            Edit(
                _FOLLOWER,
                "if snapshot.version < self._min_version or self._is_older_than_map(snapshot):",
                "if False:",
            ),
        ),
    ),
    Mutant(
        "removed member stays in the coordinator's index",
        "57",
        "the removed replica is never told to delete itself",
        (Edit(_INDEXED_MAP, "            self.members.pop(member.replica, None)\n", "            del member\n"),),
        seeds=0,
        tests=("tests/sim/test_capacity.py",),
        why="the simulation of capacity finds it with one move",
    ),
    Mutant(
        "versions begin again after a drop",
        "37",
        "a cached row or a fencing token of the dropped table matches a row of the new one",
        (Edit(_FIRST_VERSIONS, "return highest + 1", "return 1"),),
        seeds=0,
        tests=(_TEST_DROPS,),
        why="the simulator's clients keep no version across a drop",
    ),
    Mutant(
        "unapplied entries ignored at a drop",
        "37",
        "a new table gives versions that an unreachable leader of the dropped one has given",
        (Edit("zkv/core/node/deleted_versions.py", "for entry in unapplied:", "for entry in ():"),),
        seeds=0,
        tests=("tests/core/node/test_deleted_versions.py",),
        why="the simulator's clients keep no version across a drop",
    ),
    Mutant(
        "table dropped while its majority is unreachable",
        "38",
        "a client with an old map reads and writes the dropped table",
        (Edit(_DROP, "if self._has_majority(info, self._may_exist):", "if False:"),),
        seeds=0,
        tests=(_TEST_DROPS,),
        why="the simulator's clients do not write tables that are dropped",
    ),
    Mutant(
        "process without a cluster taken for one of the own",
        "39",
        "a gateway adopts the empty policy of a new cluster and asks for no login",
        (
            Edit(
                "zkv/core/client/endpoints.py",
                "return self.cluster in (0, endpoint.cluster)",
                "return self.cluster in (0, endpoint.cluster) or not endpoint.cluster",
            ),
        ),
        seeds=0,
        tests=("tests/core/client/test_cluster_identity.py",),
        why="the simulator runs one cluster",
    ),
    Mutant(
        "shard state from a deposed leader accepted",
        "24",
        "the shard map returns to an older state",
        (
            Edit(
                _SHARD_MAP,
                "if held is None or held.table != info.table or not is_newer(info, held):",
                "if held is None or held.table != info.table:",
            ),
        ),
    ),
    Mutant(
        "creation of a shard restarted while nodes do not answer",
        "24",
        "acknowledged writes are deleted with the replicas that stored them",
        (
            Edit(
                _REPLACE_OPERATOR,
                "if len(voters) - len(failed) < majority(len(voters)):",
                "if any(not eligibility.is_up(voter.node) for voter in voters):",
            ),
        ),
        seeds=0,
        tests=(
            "tests/core/coordinator/test_dead_nodes.py::test_shard_in_creation_is_kept_while_its_nodes_do_not_answer",
        ),
        why="few seeds stop a node between the first write of a shard and the end of its creation",
    ),
    Mutant(
        "id of a lost replica reused",
        "1",
        "a replica without its data answers under its old id",
        (
            Edit(
                _REPLACE_OPERATOR,
                "(voter,), changeset.new_member(node), why))",
                "(voter,), structs.replace(voter, incarnation=node.incarnation), why))",
            ),
        ),
    ),
    Mutant(
        "old replica removed before the new one is added",
        "11",
        "the group has one voter too few for a while",
        (
            Edit(
                "zkv/core/coordinator/state/replace_plan.py",
                "    if plan.new_replica in membership.learners:\n",
                "    for voter in membership.voters:\n"
                "        if voter in plan.old_replicas:\n"
                '            return NextStep("remove", voter)\n'
                "    if plan.new_replica in membership.learners:\n",
            ),
        ),
    ),
    Mutant(
        "no delete order for a removed replica that missed its removal",
        "22",
        "the rows of the replica stay on the disk forever",
        (Edit("zkv/core/coordinator/operators/dispatcher.py", "        yield from self._removal_notices()\n", ""),),
        tests=(_TEST_REPLICA_SCHEDULER,),
        elastic=True,
    ),
    Mutant(
        "learner without an operator is not removed",
        "11",
        "a late order leaves a learner forever",
        (
            Edit(
                _REPLACE_OPERATOR,
                "            for learner in extra_learners(info, plans):\n"
                "                _remove_extra_member(changeset, info, learner)\n",
                "            del plans\n",
            ),
        ),
        tests=(_TEST_REPLICA_SCHEDULER,),
        elastic=True,
    ),
    Mutant(
        "sessions not copied by a split",
        "13",
        "a retry for a key of the new shard is applied again",
        (
            Edit(
                "zkv/core/multiraft/replica_lifecycle.py",
                "            changes[session_key(sessions, client)] = records.encode(record)\n",
                "            pass\n",
            ),
        ),
        elastic=True,
    ),
    Mutant(
        "version counter not copied by a split",
        "15",
        "if_version matches two different values",
        (
            Edit(
                "zkv/core/multiraft/replica_lifecycle.py",
                "records.Applied(*FIRST, split.counter, split.floor)",
                "records.Applied(*FIRST, 0, split.floor)",
            ),
        ),
        elastic=True,
    ),
    Mutant(
        "log of a new shard lacks the commit index of its split",
        "20",
        "a restart finds the log of a replica that is missing in the engine, and the replica is never created",
        (
            Edit(
                _MULTIRAFT, "LogItem(hosted.replica.id, commit=hosted.replica.committed)", "LogItem(hosted.replica.id)"
            ),
        ),
        tests=(_TEST_SCENARIOS,),
        elastic=True,
    ),
    Mutant(
        "repeated apply of a split creates the new shard again",
        "20",
        "the new shard loses acknowledged writes and votes on this node",
        (Edit(_MULTIRAFT, "        if shard in lifecycle.pending_split_children:\n", "        if False:\n"),),
        tests=(_TEST_SCENARIOS,),
        elastic=True,
    ),
    Mutant(
        "delete of a shard removes its whole key space",
        "20",
        "the rows of the other half of a split are deleted too",
        (
            Edit(
                "zkv/core/multiraft/replica_lifecycle.py",
                "self.turn.effects.delete_later += machine.owned_ranges()",
                "start = machine.row_ranges()[0][0][:9]\n"
                '            end = start[:1] + (int.from_bytes(start[1:], "big") + 1).to_bytes(8, "big")\n'
                '            self.turn.effects.delete_later += [(start, end), numbered_range(b"s", '
                "machine.session_space)]",
            ),
        ),
        elastic=True,
    ),
    Mutant(
        "new shard of a split missing from the shard map",
        "24",
        "no shard of the map owns the keys of the new shard",
        (
            Edit(
                "zkv/core/coordinator/operators/split.py",
                "changeset.put_shard(right_of(current, split.split))",
                "pass",
            ),
        ),
        tests=(_TEST_SPLIT_OPERATOR,),
        elastic=True,
    ),
    Mutant(
        "aborted split forgotten before its shard confirms",
        "24",
        "a late order starts the split, and no shard of the map owns the keys of the new shard",
        (
            Edit(
                "zkv/core/coordinator/operators/split.py",
                "        elif can_never_apply(plan, parent):\n",
                "        elif plan.abandon or can_never_apply(plan, parent):\n",
            ),
        ),
        tests=(_TEST_SPLIT_OPERATOR,),
        elastic=True,
    ),
    Mutant(
        "shard size not updated between two counts",
        "balance",
        "a shard that is filled at full speed is split long after it has reached its size limit",
        (Edit("zkv/core/shard/derived/size_sample.py", "self.size += sign *", "self.size += 0 *"),),
        seeds=0,
        tests=("tests/core/node/test_derived_data.py",),
        why="the tables of the simulator are small",
    ),
    Mutant(
        "shard split after a short burst of requests",
        "balance",
        "each burst leaves shards that the load does not need",
        (Edit("zkv/core/coordinator/schedulers/splits.py", "last_ms - first_ms >= hot_ms", "last_ms >= first_ms"),),
        seeds=0,
        tests=("tests/core/coordinator/test_split_scheduler.py",),
        why="the simulator checks that no data is lost, not that a split was useful",
    ),
    Mutant(
        "hash shard split inside a slot",
        "55",
        "a shard can have no slot of its own, so placement weighs it wrongly and a restore finds no key in it",
        (Edit("zkv/core/shardmap/slots.py", "if info.partitioner != Partitioner.HASH or not at:", "if True:"),),
        tests=("tests/core/coordinator/test_hash_tables.py",),
        elastic=True,
    ),
    Mutant(
        "shards that the nodes need are merged",
        "55",
        "idle shards of a hash table are merged and split again without end",
        (Edit("zkv/core/coordinator/schedulers/hash_borders.py", "> self.slots_max:", "> 65_536:"),),
        seeds=0,
        tests=("tests/core/coordinator/test_hash_tables.py",),
        why="a run of the simulator takes seconds, and the quiet period is longer",
    ),
    Mutant(
        "automatic split inside a key group",
        "balance",
        "keys of one group are in two shards",
        (
            Edit(
                "zkv/core/coordinator/schedulers/splits.py",
                "key = nearest_split_key(info, at, changeset.delimiter_of(info))",
                "key = at",
            ),
        ),
        seeds=0,
        tests=("tests/core/coordinator/test_delimiter.py",),
        why="the tables of the simulator have no delimiter",
    ),
    Mutant(
        "sessions not merged with their shards",
        "12",
        "a retry of a request to the source shard is applied again",
        (Edit(_STATE_MACHINE, "self.sessions.merge(copied.sessions, copied.floor)", "self.sessions.merge({}, b'')"),),
        seeds=100,
        tests=(_TEST_MERGE,),
        elastic=True,
    ),
    Mutant(
        "frozen shard applies writes",
        "23",
        "the writes are in neither shard after the merge is committed",
        (
            Edit(
                _STATE_MACHINE,
                "        if self.merging.state.frozen is not None:\n            return rejections",
                "        if False:\n            return rejections",
            ),
        ),
        seeds=200,
        tests=(_TEST_MERGE,),
        elastic=True,
    ),
    Mutant(
        "version counter not raised by a merge",
        "15",
        "if_version matches two different values",
        (Edit(_STATE_MACHINE, "copied.counter, self.counter)", "self.counter, self.counter)"),),
        seeds=100,
        tests=(_TEST_MERGE,),
        elastic=True,
    ),
    Mutant(
        "rows of the source shard copied into the target's key space",
        "20",
        "the deletion of the source shard also deletes the copied rows",
        (
            Edit(
                _MULTIRAFT,
                "machine.after_merge_entry(self.lifecycle.new_space)",
                "machine.after_merge_entry(lambda: machine.session_space)",
            ),
        ),
        tests=(_TEST_SCENARIOS,),
        elastic=True,
    ),
    Mutant(
        "source shard of a merge stays in the shard map",
        "24",
        "two shards of the map own the same keys",
        (Edit("zkv/core/coordinator/operators/split.py", "changeset.drop_shard(merge.merge.source)", "pass"),),
        tests=("tests/core/coordinator/test_merge_operator.py",),
        elastic=True,
    ),
    Mutant(
        "neighbouring shards merged after a short quiet period",
        "balance",
        "shards are merged and split again with each change of the load",
        (
            Edit(
                "zkv/core/coordinator/schedulers/merges.py",
                "if now_ms - since_ms >= cold_ms]",
                "if now_ms >= since_ms]",
            ),
        ),
        seeds=0,
        tests=("tests/core/coordinator/test_merge_scheduler.py",),
        why="a run of the simulator takes seconds, and the quiet period is longer",
    ),
    Mutant(
        "balancing without hysteresis",
        "balance",
        "replicas move at every small change of the load",
        (
            Edit(
                "zkv/core/placement/range_balancer.py",
                "part, factor = (self.bounds.end, 0.5) if node in before else (self.bounds.begin, 1.0)",
                "part, factor = (self.bounds.end, 0.5)",
            ),
        ),
        seeds=0,
        tests=("tests/core/placement/test_range_balancer.py",),
        why="a run of the simulator takes seconds and checks where replicas are, not how often they move",
    ),
)
