"""Runs the calls that need several requests (`Steps`), and renews a lock or lease while its block runs."""

import threading
from contextlib import AbstractContextManager, suppress
from typing import TYPE_CHECKING

from zkv.client.runners import run
from zkv.core.client.lock_rules import Renewable
from zkv.errors import ZkvError

if TYPE_CHECKING:
    from zkv.client.client import Client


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
                run(client.ask, held.keep_alive(), held.renewal_timeout_s, mutex)
