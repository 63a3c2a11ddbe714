"""Faults in the watchers of collections. The crossed load of tenants finds those that name no test."""

from tests.mutants.mutant import Edit, Mutant

_STREAMS = "zkv/documents/store/change_streams/"
_WATCH = _STREAMS + "collection_watch.py"
_TOKENS = _STREAMS + "watch_tokens.py"


def _simulated(name: str, breaks: str, edit: Edit) -> Mutant:
    return Mutant(name, "115", breaks, (edit,), seeds=100, include=("crossed", "tenants"))


def _tested(name: str, breaks: str, edit: Edit) -> Mutant:
    tests = ("tests/documents/store/test_collection_watch.py",)
    return Mutant(name, "115", breaks, (edit,), seeds=0, tests=tests, why="the load renames and forges nothing")


FAULTS = (
    _simulated(
        "token forgets its place within a commit",
        "a resumed watcher repeats changes",
        Edit(_TOKENS, "token.time, token.passed,", "token.time, 0,"),
    ),
    _simulated(
        "token of a watcher passes its unreturned changes",
        "a resumed watcher misses changes",
        Edit(_WATCH, "return self._taken if self._ready else self._written", "return self._written"),
    ),
    _simulated(
        "watcher ignores the drop of its collection",
        "the watcher of a dropped tenant waits for ever",
        Edit(_WATCH, "elif not event.is_note:", "elif False:"),
    ),
    _simulated(
        "token of a replaced collection is accepted",
        "a page joins the list of one tenant with the changes of its successor",
        Edit(_WATCH, "if place.subject != present.subject:", "if False:"),
    ),
    _tested(
        "watcher renews its cursor after the creation",
        "the first writes of a collection are missed",
        Edit(
            _WATCH,
            "            if self._collection is None:\n                self._reached",
            "            if True:\n                self._reached",
        ),
    ),
    _tested(
        "watcher ignores a collection that came and went",
        "changes are missed without an error",
        Edit(_WATCH, "loss not in (0, self._reached.loss) or ", ""),
    ),
    _tested(
        "watcher trusts a token from before a rename",
        "a forged token reads the changes of another name",
        Edit(_WATCH, "if change.time < self._opened and", "if False and"),
    ),
    _tested(
        "token of a cut collection is plain",
        "a browser reads the ids at which the shards begin",
        Edit(_TOKENS, "    if place.secret_borders:", "    if False:"),
    ),
)
