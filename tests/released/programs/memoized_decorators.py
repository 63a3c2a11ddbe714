"""Memoized functions under other decorators: which calls share an entry, and what an invalidation leaves stale."""

import contextlib
import functools
import time
from collections.abc import Callable, Iterator
from typing import Any

import pydantic
import tenacity

import zkv
from tests.released.programs.program import Site, add_program


def logged(function: Callable) -> Callable:
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args, **kwargs)

    return wrapper


def timed(function: Callable) -> Callable:
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        began = time.monotonic()
        try:
            return function(*args, **kwargs)
        finally:
            time.monotonic() - began

    return wrapper


def with_database_first(function: Callable) -> Callable:
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        return function("db", *args, **kwargs)

    return wrapper


def with_database_keyword(function: Callable) -> Callable:
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args, db="db", **kwargs)

    return wrapper


def with_lower_sku(function: Callable) -> Callable:
    @functools.wraps(function)
    def wrapper(sku, *args, **kwargs):
        return function(sku.lower(), *args, **kwargs)

    return wrapper


class Wrapper:
    def __init__(self, function: Callable) -> None:
        functools.update_wrapper(self, function)
        self.function = function

    def __call__(self, *args, **kwargs):
        return self.function(*args, **kwargs)


@contextlib.contextmanager
def span() -> Iterator[None]:
    yield


DECORATORS = {
    "plain": lambda function: function,
    "logged": logged,
    "timed": timed,
    "two": lambda function: logged(timed(function)),
    "first": with_lower_sku,
    "validate": pydantic.validate_call,
    "retry": tenacity.retry(stop=tenacity.stop_after_attempt(1), reraise=True),
    "lru": functools.lru_cache(0),
    "cls": Wrapper,
    "span": span(),
    "db": with_database_first,
    "kw": with_database_keyword,
}
OPTIONS = {"none": {}, "group": {"group": "sku"}, "ignore": {"ignore": ["request"]}, "table": {}}
# Four spellings of one call, and two of another.
SPELLINGS = [
    (("a",), {}),
    ((), {"sku": "a"}),
    (("a", "en"), {}),
    (("a",), {"lang": "en"}),
    (("a", "de"), {}),
    ((), {"lang": "de", "sku": "a"}),
]


def labeller(decorator: str, age: str, calls: list[str]) -> Callable:
    """Return a decorated function whose results end with `age`."""

    def label(sku: str, lang: str = "en", request: object = None) -> str:
        calls.append(sku)
        return f"{sku} {lang} {age}"

    def database_first(db, sku: str, lang: str = "en", request: object = None) -> str:
        return label(sku, lang)

    def database_keyword(sku: str, lang: str = "en", request: object = None, db=None) -> str:
        return label(sku, lang)

    return DECORATORS[decorator]({"db": database_first, "kw": database_keyword}.get(decorator, label))


def call_in_each_spelling(function: Callable) -> list[str]:
    return [function(*args, **kwargs) for args, kwargs in SPELLINGS]


def stale_after_invalidation(site: Site, function: Any, spelling: int) -> list[str]:
    args, kwargs = SPELLINGS[spelling]
    if spelling % 2:
        function.invalidate(*args, **kwargs)
    else:
        site.client.transact(lambda txn: function.within(txn).invalidate(*args, **kwargs))
    lang = "de" if "de" in (*args, *kwargs.values()) else "en"
    return [result for result in call_in_each_spelling(function) if result == f"a {lang} old"]


def misses(calls: list[str], warm_up: Callable[[], object], *measured: Callable[[], object]) -> int:
    warm_up()
    calls.clear()
    for call in measured:
        call()
    return len(calls)


def misses_by_ignored_argument(label: Callable, calls: list[str]) -> dict[str, int]:
    requests = [object() for _ in range(3)]  # all exist at once, so no two have the same address
    return {
        "ignored by position": misses(calls, *(functools.partial(label, "b", "en", one) for one in requests)),
        "ignored text by position": misses(calls, *(functools.partial(label, "c", "en", one) for one in "xyz")),
        "ignored by keyword": misses(calls, *(functools.partial(label, "d", request=one) for one in requests[:2])),
    }


def use_cache(decorator: str, option: str, site: Site) -> object:
    """Return what is stale, and the calls that missed the cache. Empty lists and zeros are left out."""
    calls: list[str] = []
    function = labeller(decorator, "old" if site.writing else "new", calls)
    owner = site.app
    if option == "table":
        site.client.create_table("memo", if_not_exists=True)
        owner = site.client.table("memo", codec=str)
    try:
        *invalidated, warm, grouped = [
            owner.memoize(ttl_s=9999, name=f"{site.name}{n}", **OPTIONS[option])(function)
            for n in range(len(SPELLINGS) + 2)
        ]
    except zkv.InvalidRequest:
        return "refused"
    if site.writing:
        return [call_in_each_spelling(one) for one in (*invalidated, warm, grouped)]
    seen: dict[str, object] = {
        f"stale {n}": stale_after_invalidation(site, one, n) for n, one in enumerate(invalidated)
    }
    if option == "group":
        grouped.invalidate_group("a")
        seen["group"] = call_in_each_spelling(grouped)
    call_all = functools.partial(call_in_each_spelling, warm)
    call_all()
    seen["misses when warm"] = misses(calls, call_all, call_all)
    if option == "ignore":
        seen |= misses_by_ignored_argument(warm, calls)
    return {name: value for name, value in seen.items() if value}


COMBINATIONS = [
    *((decorator, "none") for decorator in DECORATORS),
    *((decorator, option) for decorator in ("plain", "logged") for option in ("group", "ignore", "table")),
    ("validate", "ignore"),
    ("span", "ignore"),
]
for decorator, option in COMBINATIONS:
    add_program(f"memo_{decorator}_{option}", functools.partial(use_cache, decorator, option), __name__)
