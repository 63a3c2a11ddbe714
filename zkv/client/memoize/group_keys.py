"""The keys of the generations of a memoized function. See `zkv.core.apps.memoize.groups`."""

from collections.abc import Mapping
from functools import lru_cache

from zkv.client.memoize.keys import CallKeys
from zkv.core.apps.memoize.sources import Keys
from zkv.errors import InvalidRequest


class GroupKeys:
    """Makes the keys for the option `group` of one function. Raises InvalidRequest for an invalid option."""

    def __init__(self, calls: CallKeys, group: str | bool | None) -> None:
        if not isinstance(group, str | bool | None):
            raise InvalidRequest(f"group must be the name of one parameter, or True, not {group!r}")
        if isinstance(group, str):
            calls.require_parameter(group, "group")
        self._parameter = group if isinstance(group, str) else ""
        self._calls = calls
        self.of_function: Keys = (calls.with_suffix("#"),) if group else ()
        self._remembered = lru_cache(256)(self.of_group)

    def of_call(self, args: tuple[object, ...], kwargs: Mapping[str, object]) -> Keys:
        """Return the keys of the generations of a call's function and group."""
        keys = self.of_function
        if not self._parameter:
            return keys
        for value in self._calls.values_of(self._parameter, args, kwargs):
            # Equal values of other types can have different keys.
            if (group := self._remembered(value) if type(value) in (str, int) else self.of_group(value)) not in keys:
                keys += (group,)
        if not keys[1:]:
            raise InvalidRequest(f"this call of {self._calls.name} has no group", advice=f"pass {self._parameter}")
        return keys

    def of_group(self, value: object) -> bytes:
        """Return the key of a group's generation. Raises InvalidRequest if no parameter forms groups."""
        if not self._parameter:
            what = f"the results of {self._calls.name} are not grouped by a parameter"
            raise InvalidRequest(what, advice='give memoize `group="PARAMETER"`')
        return self._calls.with_suffix("#" + self._calls.digest(self._parameter, value))

    def of_all(self) -> bytes:
        """Return the key of the function's generation. Raises InvalidRequest if it has none."""
        if not self.of_function:
            what = f"a transaction can invalidate the results of {self._calls.name} only one by one"
            raise InvalidRequest(what, advice='give memoize `group=True` or `group="PARAMETER"`')
        return self.of_function[0]
