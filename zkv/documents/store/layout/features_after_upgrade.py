"""Asks whether the upgrade is finished, so that the store may write forms that release 0.2.0 would misread."""

from zkv.core.client import admin
from zkv.core.protocol.features import Feature, unfinished_upgrade
from zkv.core.protocol.spreading import SpreadAnswer
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.layout.requests import Steps


def is_upgraded() -> Steps[bool]:
    """Ask the coordinator whether the cluster is new, or `zkv upgrade finish` has run."""
    answer: SpreadAnswer = yield admin.spreading()
    return answer.is_on


def require_upgraded(feature: Feature) -> Steps[None]:
    """Raise DocumentError, which names the feature, unless the upgrade is finished."""
    if not (yield from is_upgraded()):
        raise DocumentError(unfinished_upgrade(feature), Code.IllegalOperation)
