"""Finds out whether documents can be large values. A leader of release 0.4 cannot serve these to change streams."""

from contextlib import suppress
from typing import Final

from zkv.core.client import admin
from zkv.core.client.steps import Steps
from zkv.core.protocol.features import LARGE_DOCUMENTS
from zkv.documents.errors import Code, DocumentError
from zkv.errors import Unavailable, ZkvError

_ASK_AGAIN_MS: Final = 10_000
_NEEDS: Final = f"{LARGE_DOCUMENTS.text} needs protocol {LARGE_DOCUMENTS.since} on all nodes"


class NodeReleases:
    """Reads the status of the cluster until all nodes are known to be upgraded. An upgraded node never goes back."""

    def __init__(self) -> None:
        self._are_upgraded = False
        self._asked_ms: int | None = None

    def are_upgraded(self, now_ms: int) -> Steps[bool]:
        """Whether all nodes are known to be upgraded. False can be _ASK_AGAIN_MS old."""
        if self._asked_ms is None or abs(now_ms - self._asked_ms) >= _ASK_AGAIN_MS:
            with suppress(ZkvError):
                yield from self.require_upgraded()
            self._asked_ms = now_ms
        return self._are_upgraded

    def require_upgraded(self) -> Steps[None]:
        """Raise DocumentError if a node runs release 0.4, and Unavailable if a silent one may do so."""
        if self._are_upgraded:
            return
        statuses = yield admin.status()
        answers = {name: status for name, status in statuses.items() if status is not None}
        for name, status in answers.items():
            if status.get("role") != "coordinator" and status.get("version", "").startswith("0.4."):
                raise DocumentError(f"{_NEEDS}: upgrade {name} first", Code.OperationNotSupportedInTransaction)
        silent = ", ".join(name for name in statuses if name not in answers)
        if silent and all(status.get("cluster_protocol", 0) < LARGE_DOCUMENTS.since for status in answers.values()):
            raise Unavailable(f"{_NEEDS}, and the release of {silent} is unknown", advice="start or remove it first")
        self._are_upgraded = True
