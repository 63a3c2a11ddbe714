"""Faults in collections whose shard key places the documents."""

from tests.mutants.mutant import Edit, Mutant

_KEYS = "tests/documents/store/test_shard_keys.py::"
_SHARED = "tests/documents/store/test_shared_commits.py::"


def _fault(name: str, breaks: str, module: str, old: str, new: str, test: str, why: str = "") -> Mutant:
    edits = (Edit(f"zkv/documents/store/{module}.py", old, new),)
    if why:
        return Mutant(name, "86", breaks, edits, seeds=0, tests=(test,), why=why)
    return Mutant(name, "86", breaks, edits, seeds=60, tests=(test,), include=("crossed", "shard keys"))


FAULTS = (
    _fault(
        "locator stored without a condition",
        "two buckets have a document with the same _id",
        "writing/row_operations",
        "effect, [locator])",
        "effect, [Put(locator.key, locator.value)])",
        _KEYS + "test_an_id_is_unique_across_buckets",
    ),
    _fault(
        "no step in the home of a document",
        "a change stream returns an insert before the earlier deletion of its _id",
        "changes/journal",
        "if root not in self._last:",
        "if False:",
        _KEYS + "test_the_events_of_an_id_keep_their_order_across_buckets",
        "only changes without commit times need the step",
    ),
    _fault(
        "shared insert with other indexes",
        "a document lacks its entry in a new index",
        "writing/shared_commits",
        "return other.collection == first.collection",
        "return True",
        _SHARED + "test_an_insert_with_older_indexes_does_not_join",
        why="the load builds no index while it inserts",
    ),
    _fault(
        "shared commit with two writes of a document",
        "an update is lost",
        "writing/shared_commits",
        "[change.encoded_id for change in self.changes] + entries",
        "entries",
        _SHARED + "test_two_updates_of_one_document_that_wait_behind_others_both_count",
        why="the load's updates of one document rarely wait in two queues at once",
    ),
    _fault(
        "cursor ignores moves",
        "a cursor misses a document that moves, or returns it twice",
        "reading/moved_documents",
        "for move in each(moves):",
        "for move in ():",
        _KEYS + "test_a_cursor_meets_each_moving_document_once",
    ),
    _fault(
        "answers of a check used after a move",
        "an update of many documents misses one that moves",
        "reading/read_consistency",
        "if any(map(_shows_moves, changed)):",
        "if False:",
        _KEYS + "test_a_repeated_read_misses_no_moving_document",
        why="a move rarely commits during the check before the last attempt of a read",
    ),
    _fault(
        "locator followed only once",
        "a look-up by _id misses a document that moves",
        "sources/sources",
        "if row != followed.get(one)]",
        "if one not in followed]",
        _KEYS + "test_a_lookup_by_id_follows_a_document_that_moves",
        why="a move rarely commits between the two reads of a look-up",
    ),
)
