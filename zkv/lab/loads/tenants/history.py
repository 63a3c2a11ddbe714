"""Records the calls on an app with tenants, and checks that one order explains them."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

from zkv.errors import Effect, NoSuchTenant, ZkvError
from zkv.lab.loads.tenants.model import (
    BLOCK,
    EXISTS,
    SHARED,
    YES,
    Copied,
    Dropped,
    Found,
    Listed,
    Marked,
    Present,
    Statement,
    Wrote,
    replay,
)
from zkv.testing.checkers.history import ENDLESS_NS
from zkv.testing.checkers.model_order import Operation, contradiction


class Call:
    """One call or transaction. The caller adds a write before it sends it, because its effect can stay unknown.

    `needed` is the tenant's entry whose absence NoSuchTenant would show at this point of the call.
    """

    def __init__(self, began_ns: int) -> None:
        self.began_ns = began_ns
        self.statements: list[Statement] = []
        self.needed: tuple[str, str] | None = None

    def add(self, *statements: Statement) -> None:
        """Add these statements."""
        self.statements += statements

    def use(self, name: str, key: str = EXISTS) -> None:
        """Note that the following statements need this tenant. With the key of a block, they need that block's."""
        self.add(Found(name, key, YES))
        self.needed = name, key


class History:
    """All calls of a load. `unknown` counts those of unknown effect, each of which can double the orders to check."""

    def __init__(self, now_ns: Callable[[], int]) -> None:
        self.unknown = 0
        self._now_ns = now_ns
        self._operations: list[Operation] = []

    @contextmanager
    def call(self) -> Iterator[Call]:
        """Record the call that the block makes, by the way in which the block ends."""
        call = self.begin()
        try:
            yield call
        except (ZkvError, asyncio.CancelledError) as error:
            self.end(call, error)
            raise
        self.end(call, None)

    def begin(self) -> Call:
        """Return a call that begins now."""
        return Call(self._now_ns())

    def end(self, call: Call, error: BaseException | None) -> None:
        """Record a call that has succeeded, or has ended with this error."""
        effect = error.effect if isinstance(error, ZkvError) else "unknown"
        if error is None:
            self._add(call.statements, call.began_ns, "done")
        elif effect != "none":
            self._add(call.statements, call.began_ns, "unknown")
        elif isinstance(error, NoSuchTenant) and call.needed is not None:
            name, key = call.needed
            if key == EXISTS and "dropped or restored" in error.what:
                self.overtaken(call, name)
            else:
                self._add([Found(name, key, None)], call.began_ns, "done")

    def overtaken(self, call: Call, name: str) -> None:
        """Record that this name had no tenant at some moment of a call, or that its tenant has ended meanwhile."""
        key = f"{BLOCK}of call {len(self._operations)}"
        self._add([Marked(name, key), Wrote(SHARED, key, YES)], call.began_ns, "done")
        self._add([Present(SHARED, key), Found(name, key, None), Wrote(SHARED, key, None)], call.began_ns, "done")

    def contradiction(self) -> str:
        """Describe the first call that no order explains, or return ""."""
        return contradiction(self._operations)

    def _add(self, statements: list[Statement], began_ns: int, effect: Effect) -> None:
        if effect == "unknown" and not any(isinstance(one, Wrote | Dropped | Copied) for one in statements):
            return
        self.unknown += effect == "unknown"
        ended_ns = ENDLESS_NS if effect == "unknown" else self._now_ns()
        text = ", ".join([f"{type(one).__name__}{tuple(one)}" for one in statements])
        only_reads = all(isinstance(one, Found | Present | Listed) for one in statements)
        change = partial(replay, statements)
        self._operations.append(Operation(text, change, began_ns, ended_ns, effect, only_reads=only_reads))
