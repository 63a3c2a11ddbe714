"""Faults in the changes that shards keep for changefeeds."""

from tests.mutants.mutant import Edit, Mutant

_CHANGES = ("tests/core/shard/test_changefeed.py",)
_UNTRIED = "the tests show it at once"

FAULTS: tuple[Mutant, ...] = (
    Mutant(
        "changefeed ignores dropped changes",
        "36",
        "a consumer misses changes without an error",
        (Edit("zkv/core/shard/changefeed/records.py", "if part.dropped >= version + is_read:", "if version < 0:"),),
        seeds=0,
        tests=_CHANGES,
        why=_UNTRIED,
    ),
    Mutant(
        "page of changes ends within an atomic batch",
        "36",
        "a consumer sees a part of a batch",
        (Edit("zkv/core/shard/changefeed/page.py", "if is_full and change.version > last:", "if is_full:"),),
        seeds=0,
        tests=_CHANGES,
        why=_UNTRIED,
    ),
    Mutant(
        "expired row has the version of another change",
        "36",
        "a consumer that continues misses the expiry of a row",
        (
            Edit(
                "zkv/core/shard/shard_rows.py",
                "if in_rows or self._history.keep_ms:",
                "if False:",
            ),
        ),
        seeds=0,
        tests=_CHANGES,
        why=_UNTRIED,
    ),
    Mutant(
        "position is ahead of the applied changes",
        "36",
        "a consumer misses the next change",
        (
            Edit(
                "zkv/core/shard/changefeed/page.py",
                "position_of(machine.counter + 1)",
                "position_of(machine.counter + 2)",
            ),
        ),
        seeds=0,
        tests=("tests/core/node/test_changefeeds.py",),
        why=_UNTRIED,
    ),
    Mutant(
        "new shard of a split lacks the older changes",
        "36",
        "a consumer misses the changes from before the split",
        (Edit("zkv/core/multiraft/replica_lifecycle.py", "more, older=split.older)", "more)"),),
        seeds=0,
        tests=("tests/core/node/test_changefeeds.py",),
        why=_UNTRIED,
    ),
    Mutant(
        "changefeed ignores dropped changes of app rows",
        "36",
        "a backup point lacks jobs without an error",
        (
            Edit(
                "zkv/core/shard/changefeed/history.py", "self.sequences if with_apps else [self._main]", "[self._main]"
            ),
        ),
        seeds=0,
        tests=("tests/core/shard/test_app_history.py",),
        why=_UNTRIED,
    ),
    Mutant(
        "app rows share the history of documents",
        "36",
        "cached results end a change stream",
        (Edit("zkv/core/shard/changefeed/history.py", "if self.separates_apps and is_of_apps else", "if False else"),),
        seeds=0,
        tests=("tests/core/shard/test_app_history.py",),
        why=_UNTRIED,
    ),
    Mutant(
        "native changefeed begins without asking for locks",
        "32",
        "a feed shows a part of an earlier transaction",
        (Edit("zkv/core/node/changefeeds/change_reads.py", "not isinstance(group, BeginChanges) and ", ""),),
        seeds=0,
        tests=("tests/core/node/test_changefeed_start.py",),
        why=_UNTRIED,
    ),
    Mutant(
        "shard confirms the start of a changefeed after a transaction",
        "32",
        "a feed begins with a part of a transaction",
        (Edit("zkv/core/node/changefeeds/change_reads.py", "machine.last_part_version + 1", "0"),),
        seeds=0,
        tests=("tests/sim/test_feed_starts.py",),
        why=_UNTRIED,
    ),
)


def _of_collections(name: str, rule: str, breaks: str, edit: Edit) -> Mutant:
    tests = ("tests/sim/test_collection_history.py", "tests/sim/test_followers_amid_faults.py")
    return Mutant(name, rule, breaks, (edit,), seeds=0, tests=tests, why="these tests are its simulations")


_HISTORY, _DROPPED = "zkv/core/shard/changefeed/history.py", "zkv/core/shard/changefeed/dropped_groups.py"
_READS, _FOLLOWER = "zkv/core/node/changefeeds/change_reads.py", "zkv/core/client/changefeeds/follower.py"
_MISSES = "a watcher misses changes without an error"
FAULTS += (
    _of_collections(
        "drop does not list its key groups",
        "36",
        _MISSES,
        Edit(_HISTORY, "self.dropped_groups.add(entry.drop.groups)", "pass"),
    ),
    _of_collections(
        "drop without key groups is not noted",
        "36",
        _MISSES,
        Edit(_HISTORY, "self.dropped_groups.give_up(self._main.dropped)", "pass"),
    ),
    _of_collections(
        "full record of dropped groups forgets silently",
        "36",
        _MISSES,
        Edit(_DROPPED, "return list(listed.items()), version", "return list(listed.items()), 0"),
    ),
    _of_collections(
        "merge forgets the dropped groups of its source",
        "36",
        _MISSES,
        Edit(_DROPPED, "*_listed(self._record), *_listed(theirs)", "*_listed(self._record)"),
    ),
    _of_collections(
        "index outlasts a merge",
        "36",
        _MISSES,
        Edit(_HISTORY, "self.index = None\n        self.dropped_groups.merge", "self.dropped_groups.merge"),
    ),
    _of_collections(
        "unfinished index serves an earlier position",
        "36",
        _MISSES,
        Edit("zkv/core/shard/changefeed/page.py", " and history.index.after < version_at(position)", ""),
    ),
    _of_collections(
        "drop is logged before the index is complete",
        "36",
        _MISSES,
        Edit("zkv/core/node/changefeeds/history_options.py", " or not history.is_indexed", ""),
    ),
    _of_collections(
        "write does not wake the watcher of its collection",
        "36",
        _MISSES,
        Edit("zkv/core/node/changefeeds/waiting_reads.py", "changed_after(self._seen)", "changed_after(counter)"),
    ),
    _of_collections(
        "refresh ignores locks",
        "96",
        "a report lacks an acknowledged transaction",
        Edit(_READS, "set() if group.until else writers_of(machine, selection_of(machine, group))", "set()"),
    ),
    _of_collections(
        "refresh cuts before all shards are resolved",
        "96",
        "a report has half of a transaction",
        Edit(_FOLLOWER, "if one.resolved < cut]", "if False]"),
    ),
    _of_collections(
        "refresh ends after its first page",
        "96",
        "a report lacks acknowledged writes",
        Edit(_FOLLOWER, "is_of_pass and not page.has_more", "is_of_pass"),
    ),
)
