"""Runs the calls that need several requests (`Steps`), and renews a lock or lease while its block runs."""

import threading
from contextlib import AbstractContextManager, nullcontext, suppress
from typing import TYPE_CHECKING, TypeVar, cast

from zkv.core.client.lock_rules import Renewable
from zkv.core.client.transactions.steps import Steps
from zkv.errors import ZkvError

if TYPE_CHECKING:
    from zkv.client.client import Client

T = TypeVar("T")


def run_steps(
    client: "Client",
    steps: Steps[T],
    timeout_s: float | None = None,
    mutex: AbstractContextManager[object] | None = None,
) -> T:
    """Send the requests of each step together. `timeout_s` applies to each step.

    `mutex` is held while the generator runs, for state that several threads share.
    """
    mutex = mutex or nullcontext()
    try:
        with mutex:
            step = next(steps)
        while True:
            futures = [client.ask(request, timeout_s=step.timeout_s or timeout_s) for request in step.requests]
            results = [future.error() or future.result() for future in futures]
            with mutex:
                step = steps.send(results)
    except StopIteration as end:
        return cast(T, end.value)
    finally:
        with mutex:
            steps.close()


class RenewalThread:
    """Renews a lock or lease until `stop`, or until the client is closed."""

    def __init__(self, client: "Client", held: Renewable, mutex: AbstractContextManager[object]) -> None:
        self._stopped = threading.Event()
        threading.Thread(target=self._run, args=(client, held, mutex), name="zkv-renewal", daemon=True).start()

    def stop(self) -> None:
        """Begin no further renewal."""
        self._stopped.set()

    def _run(self, client: "Client", held: Renewable, mutex: AbstractContextManager[object]) -> None:
        with suppress(ZkvError):  # the client is closed
            while not self._stopped.wait(held.pause_s):
                run_steps(client, held.keep_alive(), held.renewal_timeout_s, mutex)
