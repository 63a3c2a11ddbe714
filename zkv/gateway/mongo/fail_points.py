"""Fail points: they make commands fail, so that a test sees what a driver does then."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from zkv.documents.errors import Code, DocumentError
from zkv.gateway.mongo.command_fields import BOOLEAN, DOCUMENT, INTEGER, TEXT, Fields, array_of

_COMMAND: Final = "failCommand"
_RETRYABLE_WRITE: Final = "onPrimaryTransactionalWrite"
_GET_MORE: Final = "failGetMoreAfterCursorCheckout"
_NAMES: Final = (_COMMAND, _RETRYABLE_WRITE, _GET_MORE)
_BEFORE_COMMIT: Final = "failBeforeCommitExceptionCode"
DATA_FIELDS: Final[Fields] = {
    **dict.fromkeys(("failCommands", "errorLabels"), array_of(TEXT)),
    **dict.fromkeys(("closeConnection", "blockConnection", "failInternalCommands"), BOOLEAN),
    **dict.fromkeys(("errorCode", "blockTimeMS", _BEFORE_COMMIT), INTEGER),
    "writeConcernError": DOCUMENT,
    "appName": TEXT,
}


@dataclass(slots=True)
class _FailPoint:
    """A configured fail point. It lets `skipped` commands pass, and then fails `times` commands, or all for -1."""

    data: Mapping[str, Any]
    times: int
    skipped: int = 0

    def fails(self) -> bool:
        """Return whether the next command must fail, and use up one of `skipped` or `times`."""
        if self.skipped:
            self.skipped -= 1
            return False
        if self.times == 0:
            return False
        self.times -= self.times > 0
        return True


class FailPoints:
    """The fail points of a gateway, by name."""

    def __init__(self) -> None:
        self._set: dict[str, _FailPoint] = {}
        self._last_write: object = None

    def configure(self, command: Mapping[str, Any]) -> None:
        """Set, replace or turn off the fail point that a `configureFailPoint` command names.

        Raises DocumentError for an unknown name or mode.
        """
        name, mode = command["configureFailPoint"], command.get("mode")
        data = {field: value for field, value in (command.get("data") or {}).items() if value is not None}
        if name not in _NAMES:
            raise DocumentError(f"the gateway has no fail point {name}; use failCommand", Code.BadValue)
        self._set.pop(name, None)
        if mode == "alwaysOn":
            self._set[name] = _FailPoint(data, -1)
        elif isinstance(mode, dict) and mode and all(isinstance(count, int) for count in mode.values()):
            self._set[name] = _FailPoint(data, mode.get("times", -1), mode.get("skip", 0))
        elif mode != "off":
            raise DocumentError('mode must be "off", "alwaysOn", {times: N} or {skip: N}', Code.BadValue)

    def next_failure(self, command: str, application: str, *, write: object = None) -> Mapping[str, Any]:
        """Return how the command must fail, as the fields of `failCommand`. If it must not, the result is empty.

        `write` identifies a retryable write, so that its retry after a lost reply succeeds. The result can have two
        further fields. With `hasLabels`, the reply gets the labels of a real error. With `closeAfterwards`, the command
        takes effect, but its reply is lost.
        """
        point = self._set.get(_COMMAND)
        if point is not None and command in point.data.get("failCommands", ()):
            is_meant = point.data.get("appName", application) == application
            return point.data if is_meant and point.fails() else {}
        point = self._set.get(_GET_MORE)
        if point is not None and command == "getMore" and point.fails():
            return {**point.data, "hasLabels": True}
        point = self._set.get(_RETRYABLE_WRITE)
        if point is None or write in (None, self._last_write) or not point.fails():
            return {}
        closes = point.data.get("closeConnection", True)
        if _BEFORE_COMMIT in point.data:
            return {"closeConnection": closes, "errorCode": point.data[_BEFORE_COMMIT]}
        self._last_write = write
        return {"closeAfterwards": closes}
