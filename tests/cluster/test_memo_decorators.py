"""No wrapper makes a memoized function return a stale result, or that of another call."""

import sys
from collections.abc import Iterator
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from functools import cache, wraps
from importlib.util import module_from_spec, spec_from_file_location
from itertools import count, product
from pathlib import Path
from typing import Any
from unittest.mock import Mock
from zoneinfo import ZoneInfo

import pytest

import zkv
from zkv.client.memoize import names
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster
RUNS = count()


@pytest.fixture(scope="module")
def app() -> Iterator[Any]:
    with Cluster(nodes=1) as cluster, zkv.connect(cluster.address, timeout_s=30) as client:
        yield client.app("pages")


class Color(Enum):
    RED = "red"


def with_db(function: Any) -> Any:
    return wraps(function)(lambda *args, **kwargs: function("db", *args, **kwargs))


def logged(function: Any) -> Any:
    return wraps(function)(lambda *args, **kwargs: function(*args, **kwargs))


@pytest.mark.parametrize("group", [None, "item"])
@pytest.mark.parametrize("has_db", [False, True])
@pytest.mark.parametrize("step", [1, -1])
def test_each_spelling_hits_until_any_is_invalidated(app: Any, group: str | None, has_db: bool, step: int) -> None:
    function = with_db(lambda db, item, size=0: next(RUNS)) if has_db else logged(lambda item, size=0: next(RUNS))
    page = app.memoize(ttl_s=600, name=f"spelled {group} {has_db} {step}", group=group)(function)
    spellings = [((7,), {}), ((7, 0), {}), ((7,), {"size": 0}), ((), {"item": 7})][::step]

    def results() -> list[int]:
        return [page(*args, **kwargs) for args, kwargs in spellings]

    earlier = results()
    for args, kwargs in spellings:
        assert results() == earlier
        page.invalidate(*args, **kwargs)
        later = results()
        assert min(later) > max(earlier)
        earlier = later


@pytest.mark.parametrize("group", [None, "color"])
@pytest.mark.parametrize("step", [1, -1])
def test_enum_and_its_value_hit_until_either_is_invalidated(app: Any, group: str | None, step: int) -> None:
    page = app.memoize(ttl_s=600, name=f"painted {group} {step}", group=group)(lambda color: next(RUNS))
    spellings = [Color.RED, "red"][::step]
    earlier = [*map(page, spellings)]
    for spelling in spellings:
        assert [*map(page, spellings)] == earlier
        page.invalidate(spelling)
        later = [*map(page, spellings)]
        assert min(later) > max(earlier)
        earlier = later


def test_equal_new_result_does_not_revive_that_of_another_spelling(app: Any) -> None:
    function = wraps(lambda item: 0)(lambda *args, **kwargs: 0 if args else next(RUNS))
    page = app.memoize(ttl_s=600, name="revived")(function)
    _, first = page(7), page(item=7)
    page.invalidate(7)
    assert page(7) == 0
    assert page(item=7) != first


def test_two_return_types_of_one_name_both_hit(app: Any) -> None:
    def number(item: int) -> int:
        return next(RUNS)

    def text(item: int) -> str:
        return str(next(RUNS))

    one, other = (app.memoize(ttl_s=600, name="typed")(function) for function in (number, text))
    first = one(7), other(7)
    assert (one(7), other(7)) == first
    one.invalidate_all()
    assert other(7) != first[1]


def test_ignored_argument_hits_at_its_position(app: Any) -> None:
    function = logged(logged(lambda request, item, size=0: next(RUNS)))
    page = app.memoize(ttl_s=600, name="positions", ignore=["request"], group="item")(function)
    for invalidate in (lambda: page.invalidate(item=7)), (lambda: page.invalidate(7)), lambda: page.invalidate_group(7):
        first = page("a", 7)
        assert page("b", 7) == page(object(), 7) == first != page("a", 8)
        invalidate()
        assert page("a", 7) != first


def test_invalidation_needs_no_equal_ignored_argument(app: Any) -> None:
    page = app.memoize(ttl_s=600, name="traced", ignore=["trace"])(
        with_db(lambda db, trace, item=0, size=0: next(RUNS))
    )
    first = page("a", 7)
    assert page("a", 7) == first != page("a", 8)
    first = page("a", 7)
    page.invalidate("b", 7)
    assert page("a", 7) != first


def test_unstable_argument_is_not_taken_for_the_ignored_one(app: Any) -> None:
    page = app.memoize(ttl_s=600, name="user", ignore=["db"])(with_db(lambda db, user, size=0: user()))
    assert [page(lambda: "ada", 5), page(lambda: "bob", 5)] == ["ada", "bob"]


def test_wrapper_can_supply_an_argument_after_those_that_it_names(app: Any) -> None:
    def view(request: object, db: str, item: int, size: int = 0) -> int:
        return next(RUNS)

    wrapper = wraps(view)(lambda request, *args, **kwargs: view(request, "db", *args, **kwargs))
    page = app.memoize(ttl_s=600, name="view", ignore=["request"])(wrapper)
    first = page(object(), 7)
    assert page(object(), 7) == first
    page.invalidate(None, item=7)
    assert page(object(), 7) != first


def test_invalidation_of_several_keys_survives_a_conflict(app: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    page = app.memoize(ttl_s=600, name="locked")(with_db(lambda db, item: next(RUNS)))
    first, commit = page(7), Mock(side_effect=zkv.Conflict("a transaction has locked the row"))
    monkeypatch.setattr("zkv.client.memoize.memoized.commit_request", commit)
    page.invalidate(7)
    assert commit.called
    assert page(7) != first


@pytest.mark.parametrize(
    ("called", "invalidated"),
    [
        (Decimal("1.50"), Decimal("1.5")),
        (Decimal("7.0"), "7"),
        (date(2026, 1, 1), "2026-01-01"),
        (datetime(2026, 1, 1, 9, tzinfo=ZoneInfo("Asia/Tokyo")), datetime(2026, 1, 1, tzinfo=UTC)),
    ],
    ids=repr,
)
def test_equal_argument_invalidates_a_result_and_its_group(app: Any, called: object, invalidated: object) -> None:
    page = app.memoize(ttl_s=600, name=f"equal {called}", group="item")(lambda item: next(RUNS))
    for invalidate in page.invalidate, page.invalidate_group:
        assert (earlier := page(called)) == page(called)
        invalidate(invalidated)
        assert page(called) > earlier


def test_local_cache_below_memoize_keeps_no_invalidated_result(app: Any) -> None:
    page = app.memoize(ttl_s=600, name="doubly")(cache(lambda: next(RUNS)))
    earlier = page()
    page.invalidate()
    assert page() > earlier
    with pytest.raises(zkv.InvalidRequest, match="no invalidation reaches"):
        app.memoize(ttl_s=600, name="deeply")(logged(cache(lambda: 1)))


def imported(file: Path, name: str, source: str, patch: pytest.MonkeyPatch) -> Any:
    """Import a module as another process would, which knows no other module of this file or name."""
    file.parent.mkdir(exist_ok=True)
    file.write_text(source)
    module = module_from_spec(spec := spec_from_file_location(name, file))
    patch.setitem(sys.modules, name, module)
    patch.setattr(names, "_MODULES", {})
    spec.loader.exec_module(module)
    return module


def test_services_with_modules_of_one_name_share_only_invalidations(app: Any, tmp_path: Path, monkeypatch: Any) -> None:
    pages = []
    for service in "admin", "public":
        source = f"TITLE = {service!r}\ndef page(): return f'{{TITLE}} {{next(RUNS)}}'"
        views = imported(tmp_path / service / "views.py", "views", source, monkeypatch)
        views.RUNS = RUNS
        pages.append(app.memoize(ttl_s=600)(views.page))
    earlier = [page() for page in pages]
    assert ([text.split()[0] for text in earlier], [page() for page in pages]) == (["admin", "public"], earlier)
    pages[0].invalidate()
    assert {page() for page in pages}.isdisjoint(earlier)


@pytest.mark.parametrize("group", [None, "shelf"])
def test_module_under_two_names_shares_invalidations(app: Any, tmp_path: Path, monkeypatch: Any, group: Any) -> None:
    source = (
        "from dataclasses import dataclass\n@dataclass\nclass Item: id: int\ndef page(shelf, item): return next(RUNS)"
    )
    package, short = tmp_path / f"shop_{group}", f"pages_{group}"
    package.mkdir()
    (package / "__init__.py").touch()
    services = []
    for name in short, f"{package.name}.{short}":
        module = imported(package / f"{short}.py", name, source, monkeypatch)
        module.RUNS = RUNS
        services.append((app.memoize(ttl_s=600, group=group)(module.page), module.Item(7)))
    ways = [lambda page, item: page.invalidate("a", item), lambda page, _: page.invalidate_all()]
    for way, service in product(ways + [lambda page, _: page.invalidate_group("a")] * bool(group), services):
        earlier = [page("a", item) for page, item in services * 2]
        assert [page("a", item) for page, item in services] == earlier[2:]
        way(*service)
        assert min(page("a", item) for page, item in services) > max(earlier)
