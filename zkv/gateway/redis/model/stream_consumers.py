"""The consumers of a stream's consumer groups.

A group with few consumers has them in the metadata row, as {name: times} in its third field. A larger group has only
their number there, and the consumers are in the stream's fourth paged list.
"""

from typing import Any, cast

from zkv.documents.meter import each, ordered
from zkv.gateway.redis.model.collections import StreamValue
from zkv.gateway.redis.model.tree_writes import PagedList
from zkv.gateway.redis.protocol import limits

# The last delivered id, the number of entries read, the consumers, and optionally a time before which no entry that
# can be claimed was delivered.
Group = list[Any]
Times = list[int]  # of a consumer's last request, and of its last delivery or -1


class Consumers:
    """The consumers of one group, in either form. The methods can raise Missing."""

    def __init__(self, stream: StreamValue, name: bytes) -> None:
        self._stream = stream
        self._name = name
        self._group = groups_of(stream)[name]
        self._is_paged = isinstance(self._group[2], int)
        self._paged: PagedList[tuple[bytes, bytes, int, int]] = stream.lists[3]

    def get(self, consumer: bytes) -> Times | None:
        """Return the times of a consumer, or None if the group does not have it."""
        if not self._is_paged:
            return cast(Times | None, self._group[2].get(consumer))
        found = self._paged.get((self._name, consumer))
        return None if found is None else [*found[2:]]

    def all(self) -> dict[bytes, Times]:
        """Return the times of all consumers, in the order of their names."""
        if not self._is_paged:
            return dict(sorted(self._group[2].items()))
        return {one[1]: [*one[2:]] for one in each(self._paged.slice(*self._range()))}

    def see(self, consumer: bytes, now_ms: int, *, is_active: bool = False) -> None:
        """Note a request of a consumer, and with `is_active` a delivery. A new consumer is added."""
        active_ms = now_ms if is_active else (self.get(consumer) or [0, -1])[1]
        if self._is_paged:
            self._group[2] += self._paged.put((self._name, consumer, now_ms, active_ms)) is None
        else:
            self._group[2][consumer] = [now_ms, active_ms]
        self._stream.has_new_extra = True

    def remove(self, consumer: bytes) -> None:
        """Remove a consumer if the group has it."""
        if self._is_paged:
            self._group[2] -= self._paged.remove((self._name, consumer)) is not None
        else:
            self._group[2].pop(consumer, None)
        self._stream.has_new_extra = True

    def remove_with_group(self) -> None:
        """Remove all consumers and the group."""
        if self._is_paged:
            self._paged.delete(*self._range())
        del groups_of(self._stream)[self._name]
        self._stream.has_new_extra = True

    def _range(self) -> tuple[int, int]:
        first = self._paged.find((self._name, b""))[0]
        return first, first + self._group[2]


def groups_of(stream: StreamValue) -> dict[bytes, Group]:
    """Return the consumer groups of a stream by name."""
    return cast(dict[str, dict[bytes, Group]], stream.extra)["groups"] if stream.extra else {}


def consumer_count(group: Group) -> int:
    """Return the number of a group's consumers. This loads no page."""
    return group[2] if isinstance(group[2], int) else len(group[2])


def page_consumers(stream: StreamValue) -> None:
    """Move the consumers of each group that has many into the paged list. Can raise Missing."""
    for name, group in groups_of(stream).items():
        if isinstance(group[2], dict) and len(group[2]) > limits.UNPAGED_CONSUMERS_MAX:
            for item in ordered([(name, consumer, *times) for consumer, times in group[2].items()]):
                stream.lists[3].put(item)
            group[2] = len(group[2])
