"""Faults in the read cache of a client."""

from tests.mutants.mutant import Edit, Mutant

_HOLDER = "zkv/core/client/cache/holder.py"
_CACHE = "zkv/core/client/cache/read_cache.py"
_TESTS = ("tests/core/client/test_read_cache.py",)
_STALE = "a hit returns an old value"
_NARROW = "a write and a hit must fall into some milliseconds"


def _by_seeds(name: str, edit: Edit, *kinds: str) -> Mutant:
    return Mutant(name, "61", _STALE, (edit,), seeds=30, tests=_TESTS, include=("cache", *kinds))


def _by_tests(name: str, edit: Edit, why: str, tests: tuple[str, ...] = _TESTS) -> Mutant:
    return Mutant(name, "61", _STALE, (edit,), seeds=0, tests=tests, why=why)


FAULTS = (
    _by_seeds(
        "hit ignores the end of the lease",
        Edit(_CACHE, "now_ms < (lease := row.lease).until_ms", "(lease := row.lease)"),
        "pause holder",
    ),
    _by_seeds("released row stays in the cache", Edit(_HOLDER, "self._cache.drop(lease.rows[key])", "pass")),
    _by_seeds("row without a grant is cached", Edit(_HOLDER, "if not is_granted:", "if False:")),
    _by_seeds(
        "rows outlast their lease number",
        Edit(_HOLDER, "self._drop_rows(lease)\n            lease.number,", "lease.number,"),
        "pause holder",
        "cut holder",
    ),
    _by_seeds(
        "grant is cached after its release",
        Edit(_HOLDER, "lease.asked.pop(key, None)", "lease.asked.setdefault(key, 0)"),
        "reorder",
    ),
    _by_tests(
        "lease counts from the reply",
        Edit(_HOLDER, "self._renewed(lease, reply, node, sent_ms)", "self._renewed(lease, reply, node, now_ms)"),
        "a late reply must be the last one, and the invalidation must be lost",
    ),
    _by_tests("holder uses the whole lease", Edit(_HOLDER, "usable_ms(reply.lease_ms)", "reply.lease_ms"), _NARROW),
    _by_tests("holder uses the whole TTL", Edit(_HOLDER, "usable_ttl_ms(remaining_ms)", "remaining_ms + 100"), _NARROW),
    _by_tests(
        "grant of another lease is cached",
        Edit(_HOLDER, "reply.lease == lease.number and ", ""),
        "the reply to a read must arrive after that to the next lease",
    ),
    _by_tests(
        "release covers later reads",
        Edit(_HOLDER, "self._serial - 1, keys)", "self._serial, keys)"),
        "the next read of the key must overtake the release",
    ),
    _by_tests(
        "dropped row stays usable in another thread",
        Edit(_CACHE, "        row.until_ms = 0\n", ""),
        "the simulator has no threads",
    ),
    _by_tests(
        "cache outlasts a clock that went back",
        Edit(_HOLDER, "if now_ms < self._ticked_ms:", "if False:"),
        "the clocks of simulated clients do not jump",
    ),
    _by_tests(
        "forked child uses the cache of its parent",
        Edit(
            "zkv/client/io/read_cache.py",
            "if self._process.is_forked_child:\n            return MISS",
            "if False:\n            pass",
        ),
        "the simulator has no forks",
        ("tests/cluster/test_read_cache.py::test_forked_child_has_a_cache_of_its_own",),
    ),
)
