"""The keys of the generations of a memoized function. See `zkv.core.client.memo_groups`."""

from collections.abc import Mapping
from functools import lru_cache
from typing import Final

from zkv.client.memo_keys import CallKeys
from zkv.core.client.memo_groups import Keys
from zkv.core.client.operations import key_bytes
from zkv.core.formats import apps
from zkv.errors import InvalidRequest

_REMEMBERED_GROUPS: Final = 256


class GroupKeys:
    """Makes the keys for the option `group` of one function. Raises InvalidRequest for an invalid option."""

    def __init__(self, calls: CallKeys, group: str | bool | None, app: str) -> None:
        if not isinstance(group, str | bool | None):
            raise InvalidRequest(f"group must be the name of one parameter, or True, not {group!r}")
        if isinstance(group, str):
            calls.require_parameter(group, "group")
        self.has_groups = bool(group)
        self._parameter = group if isinstance(group, str) else ""
        self._calls = calls
        self._app = app
        self._all = self._key("")
        self._remembered = lru_cache(_REMEMBERED_GROUPS)(self.of_group)

    def of_call(self, key: bytes, args: tuple[object, ...], kwargs: Mapping[str, object]) -> Keys:
        """Return the key of a call, followed by those of its generations."""
        if not self._parameter:
            return key, self._all
        value = self._calls.argument(self._parameter, args, kwargs)
        # Equal values of other types can have different keys.
        return key, self._all, self._remembered(value) if type(value) in (str, int) else self.of_group(value)

    def of_group(self, value: object) -> bytes:
        """Return the key of a group's generation. Raises InvalidRequest if no parameter forms groups."""
        if not self._parameter:
            what = f"the results of {self._calls.name} are not grouped by a parameter"
            raise InvalidRequest(what, advice='give memoize `group="PARAMETER"`')
        return self._key(self._calls.digest(self._parameter, value))

    def of_all(self) -> bytes:
        """Return the key of the function's generation. Raises InvalidRequest if it has none."""
        if not self.has_groups:
            what = f"the results of {self._calls.name} can be invalidated only one by one"
            raise InvalidRequest(what, advice='give memoize `group=True` or `group="PARAMETER"`')
        return self._all

    def _key(self, digest: str) -> bytes:
        key = key_bytes(f"{self._calls.name}#{digest}")  # the key of a call has ":" before its digest
        return apps.result_key(self._app, key) if self._app else key
