"""The keys of the generations of a memoized function. See `zkv.core.apps.memoize.groups`."""

from collections.abc import Mapping
from functools import lru_cache

from zkv.client.memoize.keys import CallKeys
from zkv.client.memoize.spellings import spellings_of
from zkv.core.apps.memoize.groupings import KEY_SUFFIX, Grouping, Groupings, mark_of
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
        self._whole: Keys = tuple(calls.with_suffix("#", name) for name in calls.names)
        self.of_function: Keys = self._whole if group else ()
        declared: Grouping = tuple(sorted({"", self._parameter})) if group else ()
        # What the last miss has found. Another thread can replace it, so a call takes it only once.
        self.groupings = Groupings(calls.with_suffix(KEY_SUFFIX), declared, declared)
        self._remembered = lru_cache(256)(self._of_value)

    def follow(self, grouping: Grouping) -> None:
        """Let later calls use this grouping."""
        self.groupings = self.groupings._replace(followed=grouping)

    def of_call(self, args: tuple[object, ...], kwargs: Mapping[str, object], grouping: Grouping) -> Keys:
        """Return the keys of the generations of a call's function and groups. Another release can lack a parameter."""
        if not grouping:
            return ()
        keys = self._whole
        for name in grouping[1:]:
            if not (values := self._calls.values_of(name, args, kwargs)) and name == self._parameter:
                raise InvalidRequest(f"this call of {self._calls.name} has no group", advice=f"pass {name}")
            for value in values:
                # Equal values of other types can have different keys.
                keys += self._remembered(name, value) if type(value) in (str, int) else self._of_value(name, value)
        return tuple(dict.fromkeys(keys))

    def marks_of_call(self, args: tuple[object, ...], kwargs: Mapping[str, object], grouping: Grouping) -> list[bytes]:
        """Return the mark for each key that `of_call` gives. Only a miss needs them."""
        marks = dict.fromkeys(self._whole, mark_of("")) if grouping else {}
        for name in grouping[1:]:
            for value in self._calls.values_of(name, args, kwargs):
                marks |= dict.fromkeys(self._of_value(name, value), mark_of(name))
        return list(marks.values())

    def of_group(self, value: object) -> Keys:
        """Return a group's generations, in all spellings. Raises InvalidRequest if no parameter forms groups."""
        if not self._parameter:
            what = f"the results of {self._calls.name} are not grouped by a parameter"
            raise InvalidRequest(what, advice='give memoize `group="PARAMETER"`')
        return tuple(dict.fromkeys(key for one in spellings_of(value) for key in self._of_value(self._parameter, one)))

    def _of_value(self, parameter: str, value: object) -> Keys:
        calls = self._calls
        return tuple(
            calls.with_suffix("#" + one, name) for one in calls.digests(parameter, value) for name in calls.names
        )

    def of_all(self) -> Keys:
        """Return the function's generation under each of its names. Raises InvalidRequest if it has none."""
        if not self.of_function:
            what = f"a transaction can invalidate the results of {self._calls.name} only one by one"
            raise InvalidRequest(what, advice='give memoize `group=True` or `group="PARAMETER"`')
        return self.of_function
