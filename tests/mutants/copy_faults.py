"""Faults in the rules of copies of collections. The crossed load of copies also finds those that have seeds."""

from tests.mutants.mutant import Edit, Mutant

_COPY = "zkv/documents/store/copies/copy.py"
_ATTEMPTS = "zkv/documents/store/copies/attempts.py"
_TESTS = tuple(f"tests/documents/store/copies/test_{name}.py" for name in ("refreshes", "replacements", "callers"))
_FOLLOW = "yield from self._asking(self._feed.follow([self.id]))"
_ANSWER = "found = answer(Answers("


def _simulated(name: str, breaks: str, *edits: Edit) -> Mutant:
    return Mutant(name, "117", breaks, edits, seeds=100, tests=_TESTS, include=("crossed", "copies"))


def _tested(name: str, rule: str, breaks: str, *edits: Edit) -> Mutant:
    return Mutant(name, rule, breaks, edits, seeds=0, tests=_TESTS, why="few seeds or none reach the case")


FAULTS = (
    _simulated(
        "waiting call takes a refresh that was sent before it",
        "a query lacks an acknowledged write",
        Edit(_COPY, "for waiter in served:\n", "for waiter in [*served, *self._waiting]:\n"),
    ),
    _simulated(
        "copy answers without the versions of the index rows",
        "a query finds the documents of a renamed collection",
        Edit(_ATTEMPTS, "!= collection.versions:", "is None:"),
    ),
    _simulated(
        "copy ignores the deletion of an index row",
        "a query finds the documents of a dropped collection",
        Edit(_COPY, 'was dropped\n                raise Declined("")', "was dropped\n                pass"),
    ),
    _simulated(
        "copy scans before it follows",
        "a copy never gets a write",
        Edit(_COPY, _FOLLOW, f"yield from self._scan(budget)\n            {_FOLLOW}"),
    ),
    _simulated(
        "copy answers after a refresh that is not current",
        "a query shows a part of a transaction",
        Edit(_COPY, "return self._feed.is_current", "return True"),
    ),
    _tested(
        "table is written while it has readers",
        "117",
        "a query shows a part of a transaction",
        Edit(_COPY, "self.table = self.table.successor()", "pass"),
        Edit("zkv/documents/store/copies/table.py", "assert not self.readers", "pass"),
    ),
    _tested(
        "copy stays after an interrupted change",
        "117",
        "a copy never gets a write",
        Edit(_COPY, "self._is_whole = False", "pass"),
    ),
    _tested(
        "copy reads the time after its refresh",
        "117",
        "a query hides a document whose date was renewed in time",
        Edit(
            _ATTEMPTS,
            _ANSWER,
            "if expiry is not None:\n"
            "                later = yield from read_expiry(state, collection)\n"
            "                question = Question(matches.query, collection, later)\n"
            f"            {_ANSWER}",
        ),
    ),
    _tested(
        "copy does not bind the tenant",
        "117",
        "a late call reads the successor of its dropped tenant",
        Edit(_ATTEMPTS, "state.catalogue.tenancy.confirm(collection)", "pass"),
    ),
    _tested(
        "copy orders ties without regard to the indexes",
        "118",
        "a list changes its order once a copy answers",
        Edit("zkv/documents/store/copies/answers.py", "self._matches.order_of_ties(self._collection)", "1"),
    ),
)
