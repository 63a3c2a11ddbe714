"""Counts the shortcut turns of all nodes, so that a verdict shows whether the run has tested them."""

from collections.abc import Mapping
from contextlib import suppress

import zkv
from zkv.errors import ZkvError


class ShortcutTurnCount:
    """Sums the shortcut turns that the nodes report in their status.

    `total` is a lower bound: a node that restarts counts from 0 again, and its turns since the last reading are lost.
    """

    def __init__(self) -> None:
        self.total = 0
        self._last: dict[str, int] = {}

    def read(self, client: zkv.Client) -> None:
        """Fetch the nodes' status and add their new shortcut turns to `total`. Errors are ignored."""
        with suppress(ZkvError):
            self.add(client.status())

    def add(self, statuses: Mapping[str, Mapping[str, object] | None]) -> None:
        """Add to `total` the shortcut turns that each node has made since its previous status."""
        for name, status in statuses.items():
            if status is not None and isinstance(count := status.get("steady_turns"), int):
                last, self._last[name] = self._last.get(name, 0), count
                self.total += count - last if count >= last else count
