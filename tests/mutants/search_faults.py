"""Faults in the rule of the text index that `$text` and `search` share."""

from tests.mutants.mutant import Edit, Mutant

_STORE = "zkv/documents/store"
_TESTS = (
    "tests/documents/store/test_search_entries.py",
    "tests/documents/store/test_ranked_text.py",
    "tests/client/models/test_changed_text_index.py",
)


def _tested(name: str, breaks: str, edit: Edit) -> Mutant:
    return Mutant(name, "119", breaks, (edit,), seeds=0, tests=_TESTS, why="few seeds or none reach the case")


FAULTS = (
    _tested(
        "text index gets the words of search before the finish",
        "the last release cannot write during an upgrade",
        Edit(f"{_STORE}/catalogue/index_library_versions.py", "SEARCH_WORDS.is_allowed(finished)", "True"),
    ),
    _tested(
        "search uses its own words under an older index",
        "a search misses documents until the rebuild",
        Edit(f"{_STORE}/planning/text_plans.py", "has_own_words=has_own_words(index)", "has_own_words=True"),
    ),
    _tested(
        "search reads an index that lacks a declared field",
        "a search misses documents until the migration",
        Edit(f"{_STORE}/planning/text_plans.py", " or _lacks_words(index, search.declared)", ""),
    ),
    _tested(
        "later page reorders the best matches of its own moment",
        "a new document makes a page repeat or skip an old one",
        Edit(f"{_STORE}/queries/close_pages.py", "_count_to(matches, best, head.edge)", "min(len(best), REORDERED)"),
    ),
)
