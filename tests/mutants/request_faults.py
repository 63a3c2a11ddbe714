"""Faults in requests: deduplication, conditions, answers."""

from tests.mutants.mutant import Edit, Mutant

_TEST_SCENARIOS = "tests/scenarios/test_scenarios.py"
_PENDING_WRITES = "zkv/core/node/pending_writes.py"
_REQUEST_SERVICE = "zkv/core/node/request_service.py"
_SHORTCUT = "zkv/core/client/shortcut.py"
_STATE_MACHINE = "zkv/core/shard/state_machine.py"

FAULTS = (
    Mutant(
        "one result kept for a whole batch",
        "12",
        "a retry with other batch bounds gets the result of another operation",
        (Edit(_STATE_MACHINE, "result = known.get(sequence)", "result = known.get(group.first)"),),
    ),
    Mutant(
        "no deduplication",
        "12",
        "a retry is applied again",
        (Edit(_STATE_MACHINE, "if first > session.highest and ", "if "),),
    ),
    Mutant(
        "a shortcut hands over its write as a new one",
        "12",
        "the router applies a write again whose reply was lost",
        (
            Edit(
                _SHORTCUT,
                "        if request.kind == WRITE:\n            part.first",
                "        if False:\n            part.first",
            ),
        ),
    ),
    Mutant(
        "a shortcut uses a number twice",
        "12",
        "a write gets the result of the one before, and is not applied",
        (Edit(_SHORTCUT, "self._sequence += len(items)", "self._sequence = len(items); first = 1"),),
    ),
    Mutant(
        "a shortcut hands a batch over under later numbers",
        "12",
        "a Redis command whose reply was lost takes effect twice",
        (Edit(_SHORTCUT, "part.first = self._sequence - len(request.items) + 1", "part.first = self._sequence + 1"),),
        seeds=0,
        tests=("tests/gateway/redis/test_small_commits.py",),
        why="only gateways send such batches, and the reply must be lost",
    ),
    Mutant(
        "results of requests are not written to disk",
        "12",
        "a retry after a restart is applied again",
        (
            Edit(
                _STATE_MACHINE,
                "changes[session_key(self.session_space, client)] = records.encode(session.record())",
                "pass",
            ),
        ),
    ),
    Mutant(
        "requests below the session window are applied",
        "12",
        "a late duplicate of a request is applied again",
        (Edit(_STATE_MACHINE, "if first < session.lowest or ", "if "),),
        seeds=100,
        tests=(_TEST_SCENARIOS,),
        why="a duplicate must reach the leader after its client has moved on, which is rare",
    ),
    Mutant(
        "eviction of a session does not raise the floor",
        "13",
        "the retry of an evicted client is applied again",
        (
            Edit(
                "zkv/core/shard/sessions.py",
                "self.floor = max([self.floor, *(client[:BIRTH_BYTES] for client in known)])",
                "assert self.floor is not None",
            ),
        ),
        seeds=100,
        tests=("tests/core/shard/test_state_machine.py",),
    ),
    Mutant(
        "key range not checked at apply",
        "14",
        "a put that is applied after a split writes into the other shard",
        (
            Edit(
                _STATE_MACHINE,
                "if group.range_version != self.descriptor.range_version:",
                "if False:",
            ),
        ),
        elastic=True,
    ),
    Mutant(
        "delete resets the version",
        "15",
        "if_version matches two different values",
        (
            Edit(
                _STATE_MACHINE,
                "        return apply_write(write, version,",
                "        if type(write).__name__ == 'Delete':\n            self.counter = 0\n"
                "        return apply_write(write, version,",
            ),
        ),
    ),
    Mutant(
        "conditions ignore earlier writes of the same entry",
        "12",
        "two conditional writes in one entry both find the version that they expect",
        (
            Edit(
                "zkv/core/shard/shard_rows.py",
                "turn[engine_key] if engine_key in turn else self.engine.get(engine_key)",
                "self.engine.get(engine_key)",
            ),
        ),
    ),
    Mutant(
        "follower answers a linearizable read",
        "8",
        "a read returns older data than the read before it",
        (
            Edit(
                _REQUEST_SERVICE,
                "                and group.any_replica\n",
                "",
            ),
        ),
    ),
    Mutant(
        "answer for another leader's entry at the same index",
        "durable",
        "an overwritten write is acknowledged",
        (
            Edit(
                _PENDING_WRITES,
                "if not writes or term != entry.term:",
                "if not writes:",
            ),
            Edit(
                _PENDING_WRITES,
                "if held is None or held.replica.role is not Role.LEADER:",
                "if held is None:",
            ),
        ),
    ),
    Mutant(
        "loss of leadership reported as no effect",
        "17",
        "the client is told that a write had no effect, and the next leader applies it",
        (
            Edit(
                _PENDING_WRITES,
                "self.leadership_lost(write, EFFECT_UNKNOWN)",
                "self.leadership_lost(write, EFFECT_NONE)",
            ),
        ),
    ),
    Mutant(
        "write answered at commit without the requested copies",
        "18",
        "a client that asks for all replicas gets its answer from a majority",
        (Edit(_PENDING_WRITES, "is_there = copies == MAJORITY or 0 < copies <= len(holders)", "is_there = True"),),
        seeds=5,
    ),
    Mutant(
        "retry with a new sequence number",
        "12",
        "a write with a lost answer is applied again",
        (
            Edit(
                "zkv/core/client/timeouts.py",
                "            part.tries += 1\n            part.detail, part.last_error = detail, Timeout\n",
                "            part.tries += 1\n"
                "            part.first = 0\n"
                "            part.detail, part.last_error = detail, Timeout\n",
            ),
        ),
    ),
    Mutant(
        "new sequence numbers for a write with unknown outcome",
        "13",
        "a write of an evicted session is applied again",
        (
            Edit(
                "zkv/core/client/replies.py",
                "if part.sequences is None or part.outcome_unknown or rejection.effect != EFFECT_NONE:",
                "if part.sequences is None:",
            ),
        ),
        seeds=100,
        tests=(_TEST_SCENARIOS,),
    ),
    Mutant(
        "lost answer reported as no effect",
        "17",
        "the client is told that an applied write had no effect",
        (
            Edit(
                "zkv/core/client/retry_policy.py",
                'return "unknown" if part.request.kind == WRITE and part.outcome_unknown else "none"',
                'return "none"',
            ),
        ),
    ),
)
