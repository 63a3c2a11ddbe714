"""Makes a collation current while a part of a query is compiled or evaluated. `values.collated` then uses it."""

from collections.abc import Callable, Generator
from functools import lru_cache, partial
from typing import Any

from zkv.documents.collation.folding import fold
from zkv.documents.collation.options import SIMPLE, Collation
from zkv.documents.query import Filter
from zkv.documents.values.collated import FOLD, Fold
from zkv.errors import ZkvError


def run_in[T](collation: Collation | None, function: Callable[..., T], *arguments: Any) -> T:
    """Return `function(*arguments)`, with strings compared under `collation` during the call. None means by bytes."""
    token = FOLD.set(_fold_of(collation))
    try:
        return function(*arguments)
    finally:
        FOLD.reset(token)


def function_in[T](collation: Collation | None, compile: Callable[[], Callable[..., T]]) -> Callable[..., T]:
    """Compile a function under the collation, and bind it to that collation for all later calls."""
    return partial(run_in, collation, run_in(collation, compile))


def filter_in(collation: Collation | None, compile: Callable[[], Filter]) -> Filter:
    """Compile a filter under the collation, and bind it to that collation for all later calls."""
    found = run_in(collation, compile)
    matches, position = (partial(run_in, collation, one) for one in (found.matches, found.position))
    return found._replace(matches=matches, position=position)  # type: ignore[arg-type]  # each keeps its result


def is_ambient() -> bool:
    """Return whether a collation is current, so that strings do not compare by their bytes."""
    return FOLD.get() is not None


def for_each_collation[T](compile: Callable[[], T]) -> Callable[[], T]:
    """Return a function that gives the result of `compile` for the current collation, compiled once for each."""
    compiled = {FOLD.get(): compile()}

    def current() -> T:
        if FOLD.get() not in compiled:
            compiled[FOLD.get()] = compile()
        return compiled[FOLD.get()]

    return current


def following[T](
    collation: Callable[[], Collation | None], compile: Callable[[], Callable[[Any], T]]
) -> Callable[[Any], T]:
    """Compile a function that runs in the collation which `collation` returns at each call, or in the caller's."""
    current = for_each_collation(compile)

    def call(value: Any) -> T:
        return current()(value)

    return lambda value: run_in(own, call, value) if (own := collation()) else call(value)


def steps_in[T](collation: Collation | None, steps: Generator[Any, Any, T]) -> Generator[Any, Any, T]:
    """Run a generator under the collation. Whenever it yields, the caller's collation is current again."""
    return steps_through(partial(run_in, collation), steps)


def steps_through[T](call: Callable[..., Any], steps: Generator[Any, Any, T]) -> Generator[Any, Any, T]:
    """Run a generator, and resume it each time through `call(function, argument)`, which can set a context."""
    resume: Callable[[Any], Any] = steps.send
    given: Any = None
    while True:
        try:
            request = call(resume, given)
        except StopIteration as end:
            result: T = end.value
            return result
        try:
            resume, given = steps.send, (yield request)
        except ZkvError as error:  # the answer to the request
            resume, given = steps.throw, error
        except BaseException:
            steps.close()
            raise


@lru_cache(maxsize=64)
def _fold_of(collation: Collation | None) -> Fold | None:
    return None if collation is None or collation == SIMPLE else partial(fold, collation=collation)
