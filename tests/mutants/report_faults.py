"""Faults in the rules of reports. The crossed load of tenants finds those that name no test."""

from tests.mutants.mutant import Edit, Mutant

_FOLLOWER = "zkv/documents/store/following/follower.py"
_CONTENTS = "zkv/documents/store/following/contents.py"
_FEED = "zkv/core/client/changefeeds/follower.py"


def _simulated(name: str, rule: str, breaks: str, edit: Edit) -> Mutant:
    return Mutant(name, rule, breaks, (edit,), seeds=300, include=("crossed", "tenants"))


def _tested(name: str, rule: str, breaks: str, edit: Edit) -> Mutant:
    tests = ("tests/documents/store/test_following.py",)
    return Mutant(name, rule, breaks, (edit,), seeds=0, tests=tests, why="few seeds or none reach the case")


FAULTS = (
    _simulated(
        "report takes the cut of the last one",
        "112",
        "a report lacks an acknowledged transfer",
        Edit(_FOLLOWER, "self._loads = 0\n        self._cut_ms = None", "self._loads = 0"),
    ),
    _simulated(
        "report needs no cut after its scan",
        "112",
        "a report has half of a transfer",
        Edit(_FOLLOWER, "self._cut_ms = None\n            yield from loader.advance()", "yield from loader.advance()"),
    ),
    _simulated(
        "report does not wait until all shards are resolved",
        "112",
        "a report has half of a transfer",
        Edit(_FEED, "self._has_news = True", "pass"),
    ),
    _tested(
        "copy takes changes ahead of its scan",
        "112",
        "a report counts a document twice",
        Edit(_CONTENTS, "(position is None or key < position)", "True"),
    ),
    _tested(
        "copy takes no changes during its scan",
        "112",
        "a report has the old state of a document",
        Edit(_CONTENTS, "(position is None or key < position)", "position is None"),
    ),
    _tested(
        "load reads no changes between its batches",
        "112",
        "a long load loses its changes and never ends",
        Edit(_FOLLOWER, "self._is_behind = not contents.is_loaded", "pass"),
    ),
    _simulated(
        "copy keeps the documents of a deleted name",
        "113",
        "a report has the documents of a dropped tenant",
        Edit(_CONTENTS, "        if named.part is not None:\n            self.outbox.forget(named.part)\n", ""),
    ),
    _simulated(
        "copy scans no collection that its changes name",
        "113",
        "a restored tenant is empty in a report",
        Edit(_FOLLOWER, "followed=created", "followed=contents.by_id"),
    ),
    _tested(
        "copy scans each new collection",
        "113",
        "a report never ends while tenants are created",
        Edit(_FOLLOWER, "followed=created", "followed=()"),
    ),
    _tested(
        "copy ignores a new TTL index",
        "114",
        "a report counts expired documents",
        Edit(_CONTENTS, "return ttls, collection.records", "return collection.records"),
    ),
)
