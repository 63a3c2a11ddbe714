"""Whether the store may write forms that gateways and document clients of release 0.2.0 would misread."""

from zkv.core.client import admin
from zkv.core.protocol.spreading import SpreadAnswer
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.requests import Steps


def is_upgraded() -> Steps[bool]:
    """Ask the coordinator. Once the answer is True, it stays so."""
    answer: SpreadAnswer = yield admin.spreading()
    return answer.is_on


def require_upgraded(what: str) -> Steps[None]:
    """Raise DocumentError unless new forms are allowed. `what`: the feature, such as "a text index"."""
    if not (yield from is_upgraded()):
        advice = "upgrade all gateways and document clients, then run `zkv tune --spread on`"
        raise DocumentError(f"{what} is unknown to zkv 0.2.0: {advice}", Code.IllegalOperation)
