"""Faults in the log, in snapshots, and in what a restart reads."""

from tests.mutants.mutant import Edit, Mutant

_TEST_DISK_LOG_DAMAGE = "tests/storage/test_disk_log_damage.py"
_LOG_CACHE = "zkv/core/multiraft/log_cache.py"
_MULTIRAFT = "zkv/core/multiraft/multiraft.py"
_NODE = "zkv/core/node/node.py"
_LIFECYCLE = "zkv/core/multiraft/replica_lifecycle.py"
_SNAPSHOTS = "zkv/core/multiraft/snapshots.py"
_ROW_STREAM = "zkv/core/snapshot/row_stream.py"

FAULTS = (
    Mutant(
        "messages sent before the flush that they wait for",
        "7",
        "every acknowledged write is lost in a power failure",
        (
            Edit(
                _MULTIRAFT,
                "if not self.pipeline.send_after_flush(delayed):\n                self.send(*delayed)",
                "self.send(*delayed)",
            ),
        ),
    ),
    Mutant(
        "uncommitted entries applied at restart",
        "3",
        "the node applies an entry that another leader overwrites",
        (
            Edit(
                "zkv/core/multiraft/restart.py",
                "start, entries, max(log.commit, point.index))",
                "start, entries, entries[-1].index if entries else point.index)",
            ),
        ),
    ),
    Mutant(
        "old suffix kept after a truncation",
        "2",
        "a restart finds overwritten entries and wins an election with them",
        (
            Edit(
                "zkv/storage/replay.py",
                "    del state.entries[kept:]  # the whole suffix, not only the entries that are replaced (rule 2)\n"
                "    state.entries += item.entries\n"
                "    if item.entries[-1].index != state.last_index:",
                "    state.entries[kept : kept + len(item.entries)] = item.entries\n"
                "    if item.entries[-1].index > state.last_index:",
            ),
        ),
        seeds=80,
    ),
    Mutant(
        "checkpoint drops uncommitted entries",
        "5",
        "a follower loses entries that it has acknowledged",
        (
            Edit(
                _LOG_CACHE,
                "entries=replica.suffix(start.index),",
                "entries=tuple(one for one in replica.suffix(start.index) if one.index <= replica.committed),",
            ),
        ),
    ),
    Mutant(
        "checkpoint marks all entries as committed",
        "3",
        "uncommitted entries are applied after a restart",
        (
            Edit(
                _LOG_CACHE,
                "                    commit=replica.committed,\n",
                "                    commit=replica.last.index,\n",
            ),
        ),
    ),
    Mutant(
        "no flush after a log write",
        "3",
        "every acknowledged write is lost in a power failure",
        (Edit("zkv/storage/segment_file.py", "self._disk.flush(self._file)\n        self.position", "self.position"),),
        seeds=10,
        tests=(
            "tests/storage/test_disk_log.py",
            "tests/storage/test_disk_log_crashes.py",
        ),
    ),
    Mutant(
        "checkpoint lacks the creations, snapshots and deletions of its batch",
        "5",
        "the record that creates a replica is never written",
        (Edit(_LOG_CACHE, "        items += pipeline.running_resets()\n", ""),),
        tests=("tests/sim/test_checkpoints.py",),
    ),
    Mutant(
        "batch written after the checkpoint that includes it",
        "5",
        "entries that a new leader has replaced follow the checkpoint, and leave a gap",
        (
            Edit(
                "zkv/server/store.py",
                "            self._in_flight, self._held_back = (self._checkpointing, self._held_back), None\n",
                "",
            ),
        ),
        seeds=0,
        why="the simulator has a store of its own",
        tests=("tests/server/test_store.py",),
    ),
    Mutant(
        "checkpoint taken while older items wait for a later batch",
        "5",
        "old entries and votes follow the checkpoint, and replace newer ones",
        (Edit(_LOG_CACHE, "if pipeline.has_next:", "if False:"),),
        seeds=0,
        why="the stores ask for a checkpoint directly after a turn, which has taken all entries and votes",
        tests=("tests/core/multiraft/test_checkpoint.py",),
    ),
    Mutant(
        "outdated engine is opened for writing",
        "77",
        "RocksDB deletes the sound files that a cut manifest does not name",
        (Edit("zkv/storage/examination.py", "if outdated_ranges(directory, logs):", "if False:"),),
        seeds=0,
        why="the simulator has a store of its own",
        tests=("tests/server/test_outdated_engine.py",),
    ),
    Mutant(
        "outdated record keeps rows of another replica",
        "77",
        "the repair of one half of a split deletes the rows of the other",
        (Edit("zkv/core/node/repair/outdated_engine.py", " and not any(map(owned.overlaps, ranges))", ""),),
        seeds=0,
        why="a simulated engine has no files",
        tests=("tests/server/test_outdated_engine.py",),
    ),
    Mutant(
        "salvage trusts the sound files in a lost range",
        "77",
        "an older version of a lost row returns",
        (Edit("zkv/storage/rocks_salvage.py", "_, value = _get(db, key)", "value = _"),),
        seeds=0,
        why="a simulated engine has no files",
        tests=("tests/storage/test_any_damaged_file.py",),
    ),
    Mutant(
        "no checksum of the record body",
        "4",
        "a read returns a value with a flipped bit",
        (
            Edit(
                "zkv/storage/segment_format.py",
                "if len(body) != length or crc32(body, 0) != expected:",
                "if len(body) != length:",
            ),
        ),
        seeds=10,
        tests=(_TEST_DISK_LOG_DAMAGE,),
    ),
    Mutant(
        "damage in the middle of the log treated as a torn tail",
        "4",
        "acknowledged batches are removed without an error",
        (Edit("zkv/storage/recovery.py", "if later_record is not None:", "if False:"),),
        seeds=10,
        tests=(_TEST_DISK_LOG_DAMAGE,),
    ),
    Mutant(
        "shortened log treated as a torn tail",
        "4",
        "a node votes without the entries that it has acknowledged",
        (Edit("zkv/storage/recovery.py", "if segment.is_cut_short:", "if False:"),),
        tests=(_TEST_DISK_LOG_DAMAGE,),
        include=("cut file",),
    ),
    Mutant(
        "segment gets no end mark",
        "4",
        "a node that has lost its newest segment votes without the entries in it",
        (Edit("zkv/storage/log.py", "old.write_end_mark()", "pass"),),
        tests=(_TEST_DISK_LOG_DAMAGE,),
        include=("cut file",),
    ),
    Mutant(
        "restarted after a failed flush",
        "4",
        "the restarted process trusts pages that never reached the disk",
        (
            Edit(
                "zkv/exit_codes.py",
                "FINAL = frozenset({Exit.OK, Exit.USAGE, Exit.STORAGE, Exit.START})",
                "FINAL = frozenset({Exit.OK, Exit.USAGE, Exit.START})",
            ),
        ),
        seeds=0,
        tests=(
            "tests/test_exit_codes.py",
            "tests/server/test_restarter.py",
        ),
        why="the simulator does not run the restarter, which is a process of its own",
    ),
    Mutant(
        "messages for another incarnation accepted",
        "1",
        "a node with an empty disk answers in place of its former incarnation",
        (
            Edit(
                _NODE,
                "if frame.cluster != self.cluster or frame.incarnation != self.identity.incarnation:",
                "if frame.cluster != self.cluster:",
            ),
        ),
    ),
    Mutant(
        "node with an empty disk votes",
        "1, 22",
        "the node helps to elect a leader that lacks acknowledged entries",
        (
            Edit(
                _NODE,
                "if frame.cluster != self.cluster or frame.incarnation != self.identity.incarnation:",
                "if frame.cluster != self.cluster:",
            ),
            Edit(
                _MULTIRAFT,
                "if hosted is None and isinstance(message, AppendRequest):",
                "if hosted is None and isinstance(message, AppendRequest | VoteRequest):",
            ),
        ),
    ),
    Mutant(
        "sessions missing from the snapshot",
        "12, 20",
        "a replica that was created from a snapshot applies a retry again",
        (
            Edit(
                _ROW_STREAM,
                ' + [(SESSION, numbered_range(b"s", sessions))]\n',
                "\n",
            ),
        ),
    ),
    Mutant(
        "session floor missing from the snapshot",
        "13",
        "a replica that was created from a snapshot applies the retry of an evicted client again",
        (Edit(_SNAPSHOTS, "            floor=floor,\n", '            floor=b"\\0" * 6,\n'),),
        seeds=0,
        tests=("tests/core/node/test_session_cleaner.py",),
        why="an eviction, a snapshot and a change of the leader must all precede the retry, which is rare",
    ),
    Mutant(
        "version counter missing from the snapshot",
        "15",
        "two writes get the same version",
        (Edit(_SNAPSHOTS, "            counter=counter,\n", "            counter=0,\n"),),
    ),
    Mutant(
        "snapshot written into the key space in use",
        "20",
        "deleted rows stay, and reads see a mixture of old and new rows while the snapshot arrives",
        (
            Edit(
                _SNAPSHOTS,
                "        space = self._host.lifecycle.new_space()\n",
                "        there = self._host.lifecycle.replica(offer.target)\n"
                "        live = there.machine if there is not None else None\n"
                "        space = live.spaces.space if live is not None else self._host.lifecycle.new_space()\n",
            ),
            Edit(
                _LIFECYCLE,
                "        self._drop_state(hosted)\n        self.partial_snapshots.end(replica.id, changes)\n",
                "        self.partial_snapshots.end(replica.id, changes)\n",
            ),
        ),
        seeds=80,
    ),
    Mutant(
        "snapshot installed although the log covers it",
        "21",
        "acknowledged entries after the snapshot are removed from the disk",
        (Edit("zkv/core/raft/replica.py", " and not self.log.holds(snapshot)", ""),),
        seeds=0,
        tests=(
            "tests/core/raft/test_replica.py",
            "tests/scenarios/test_scenarios.py",
        ),
        why="log entries must overtake the snapshot that replaces them, which is rare",
    ),
    Mutant(
        "snapshot read without a consistent view",
        "20",
        "the snapshot mixes rows of different moments",
        (
            Edit(
                _ROW_STREAM,
                "scans = [(kind, rows.scan(start, end)) for kind, (start, end) in spans]",
                "late = lambda span: (row for start, end in [span] for row in rows.scan(start, end))\n"
                "        scans = [(kind, late(span)) for kind, span in spans]",
            ),
        ),
    ),
)
