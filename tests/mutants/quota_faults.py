"""Faults in quotas and eviction."""

from tests.mutants.mutant import Edit, Mutant

_QUOTAS = "zkv/core/node/quotas/"

FAULTS = (
    Mutant(
        "size of a shard ignores the old row",
        "53",
        "a cache is evicted far below its quota",
        (Edit("zkv/core/node/stats/exact_count.py", "self._add(key, before, -1)", "0"),),
        seeds=5,
        include=("quota", "quiet"),
    ),
    Mutant(
        "rows without a TTL are always evicted",
        "53",
        "a table that evicts only rows with a TTL loses others",
        (Edit(_QUOTAS + "node_quotas.py", "table.quota.when_full is WhenFull.EVICT_TTL", "False"),),
        seeds=10,
        include=("quota", "quiet"),
    ),
    Mutant(
        "rows of locks and leases are evicted",
        "53",
        "two clients hold one lock",
        (Edit(_QUOTAS + "eviction_candidates.py", "(LARGE_PIECE | NEVER_EVICTED)", "LARGE_PIECE"),),
        seeds=0,
        tests=("tests/core/node/test_quotas.py",),
        why="the simulated cache has no locks",
    ),
    Mutant(
        "locks of protocol 3 are evicted",
        "53",
        "two clients of release 0.2.0 hold one lock",
        (Edit("zkv/core/shard/eviction.py", "_LOCK_OWNER.match(value) is not None", "False"),),
        seeds=0,
        tests=("tests/core/node/test_quotas.py",),
        why="the simulator has no clients of protocol 3",
    ),
    Mutant(
        "eviction ignores locks",
        "53",
        "a row vanishes under a prepared transaction",
        (Edit("zkv/core/shard/eviction.py", " or is_locked(key)", ""),),
        seeds=0,
        tests=("tests/core/node/test_quotas.py",),
        why="the leader skips locked rows too, so the lock must begin between its choice and the entry",
    ),
    Mutant(
        "the rows of an app weigh nothing",
        "53",
        "jobs and cached results grow in a full table",
        (Edit("zkv/core/formats/documents.py", 'if not key.startswith(b".", apps.DIGITS):', "if True:"),),
        tests=("tests/sim/test_apps.py",),
        why="the simulated loads do not measure a full table of documents",
    ),
)
