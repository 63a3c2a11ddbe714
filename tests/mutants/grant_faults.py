"""Faults of a node in the leases and grants of read caches."""

from tests.mutants.mutant import Edit, Mutant

_CHANGED = "zkv/core/node/grants/changed_keys.py"
_LEASE = "zkv/core/node/grants/lease.py"
_SHARD = "zkv/core/node/grants/shard_grants.py"
_SERVICE = "zkv/core/node/grants/grant_service.py"
_LEADER = "zkv/core/raft/leader.py"
_TESTS = ("tests/core/node/test_grants.py",)
_STALE = "a cache serves an old row"
_RARE = "the change must begin while a holder gets no messages, and that holder must read the key afterwards"
_LATE = "a release must be overtaken by the next read of its key"
_UNSEEDED = "it needs a sequence of events that a short seed rarely has"


def _tested(name: str, edit: Edit, why: str, breaks: str = _STALE) -> Mutant:
    return Mutant(name, "58", breaks, (edit,), seeds=0, tests=_TESTS, why=why)


def _seeded(name: str, edit: Edit, *include: str) -> Mutant:
    return Mutant(name, "58", _STALE, (edit,), seeds=20, tests=_TESTS, include=("cache", *include))


FAULTS = (
    _seeded(
        "write does not wait for holders",
        Edit(_SHARD, "is_granted = True", "is_granted = False"),
        "cut holder",
        "pause holder",
    ),
    _seeded(
        "prepare does not wait for holders",
        Edit(_CHANGED, "in group.operations:", 'in () if getattr(group, "prepares", False) else group.operations:'),
        "quiet",
    ),
    _tested("append does not wait for holders", Edit(_LEASE, "if changed.prefixes:", "if False:"), _UNSEEDED),
    _tested(
        "eviction does not wait for holders",
        Edit(_CHANGED, "if kind == EntryKind.EVICT_ROWS:", "if False:"),
        _UNSEEDED,
    ),
    _seeded(
        "key with an unapplied write is granted",
        Edit(_SHARD, "[*self._unapplied.values(), ", "["),
        "quiet",
    ),
    _seeded(
        "locked key is granted",
        Edit(
            "zkv/core/node/read_service.py",
            "        if holders:",
            "        if holders and type(group) is not CachedRead:",
        ),
        "quiet",
    ),
    _tested(
        "late release ends a later grant",
        Edit(_LEASE, "self.serials.get(key, serial + 1) <= serial", "key in self.serials"),
        _LATE,
    ),
    _tested(
        "late release ends a lease with later grants",
        Edit(_SERVICE, "elif lease.top_serial <= group.serial:", "else:"),
        _LATE,
    ),
    _tested(
        "write overtakes a waiting one of its session",
        Edit(_SHARD, "if line is not None or is_granted or is_reserved:", "if is_granted or is_reserved:"),
        _UNSEEDED,
        "the writes of a pipeline change their order",
    ),
    _seeded(
        "lease of a cache ends early",
        Edit(_SERVICE, "until_ms + limits.LEASE_DRIFT_MS)", "until_ms - 300)"),
        "cut holder",
        "pause holder",
    ),
    _tested(
        "lease of a cache outlasts that of the leader",
        Edit(_LEADER, "return round_ms + self._timing.lease_ms", "return timer.now_ms + self._timing.lease_ms"),
        _UNSEEDED,
    ),
    _tested(
        "holder that does not release is renewed",
        Edit(_SERVICE, "if lease.invalidated:", "if False:"),
        _UNSEEDED,
        "a write waits for ever",
    ),
    _tested(
        "former leader votes during its leases",
        Edit("zkv/core/raft/election.py", "max(self.last_contact_ms, round_ms)", "self.last_contact_ms"),
        _UNSEEDED,
    ),
    _tested(
        "leadership is transferred during leases of caches",
        Edit(_LEADER, "return  # the target could", "pass  # the target could"),
        _RARE,
    ),
    _tested(
        "members change during leases of caches",
        Edit(_LEADER, 'return "it waits for the leases of read caches"', "pass"),
        _UNSEEDED,
    ),
    _tested(
        "source of a merge freezes during leases of caches",
        Edit(_SHARD, "self.revoke()\n            return False", "return True"),
        _RARE,
    ),
    _tested(
        "table is dropped during leases of caches",
        Edit(_SERVICE, " or (grants is not None and bool(grants.leases))", ""),
        _RARE,
    ),
    _tested(
        "restarted leader obeys a drop at once",
        Edit(_SERVICE, "self.earlier.may_exist or ", ""),
        _UNSEEDED,
    ),
    _tested(
        "only voter leads at once after a restart with leases",
        Edit(_SERVICE, "len(replica.membership.voters) <= 2 and", "False and"),
        _UNSEEDED,
    ),
    _tested("jump of the clock ends leases", Edit(_SERVICE, "lease.end_ms += elapsed_ms", "pass"), _UNSEEDED),
    _tested(
        "jump of the clock expires granted rows",
        Edit(_SERVICE, "self._clocks.skip(shard, elapsed_ms)", "pass"),
        _UNSEEDED,
    ),
    _tested(
        "leases outlast a change of rights",
        Edit("zkv/core/node/node.py", "self.service.grants.revoke_all()", "pass"),
        _UNSEEDED,
        "a cache serves a user without the right until its lease ends",
    ),
)
