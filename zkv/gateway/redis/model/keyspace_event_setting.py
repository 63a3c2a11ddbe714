"""A gateway's copy of the setting `notify-keyspace-events`, and the parsing of its letters."""

from collections.abc import Awaitable, Callable
from math import inf
from typing import Final

from zkv.net import machine

_ALL: Final = "g$lshzxetd"  # what A stands for
_ORDER: Final = _ALL + "nKE"
UNKNOWN_FLAGS: Final = _ALL + "n?"  # all events are stored, and the gateways of the subscribers choose
_OF_COMMANDS: Final = frozenset("g$lshztn")
# The classes that a write of a string can cause; x: it can replace an expired key.
_OF_STRINGS: Final = frozenset("g$nx")


class EventSetting:
    """A gateway's copy of `notify-keyspace-events`, which decides what events its commits store.

    `flags` is the value as it was last read, with A expanded. The copy is valid until `known_until_s`, because CONFIG
    SET waits that long before it replies. Without a valid copy, commits store all events.

    `renewal` waits a short time for the next read.
    """

    def __init__(self) -> None:
        self.flags = ""
        self.known_until_s = inf
        self.renewal: Callable[[], Awaitable[None]] | None = None
        self._sent = ""
        self._shortcut_until_s = inf

    def learn(self, flags: str, until_s: float) -> None:
        """Keep the flags that were just read. They are valid until `until_s`."""
        self.flags, self.known_until_s, self._sent = flags, until_s, sent_flags(flags)
        self._shortcut_until_s = until_s if _OF_STRINGS.isdisjoint(self._sent) else -inf

    @property
    def is_known(self) -> bool:
        """Whether `flags` is still valid."""
        return machine.monotonic_s() < self.known_until_s

    def allows_shortcut_writes(self) -> bool:
        """Whether strings may be written by the shortcut: the copy is valid, and such writes cause no event."""
        return machine.monotonic_s() < self._shortcut_until_s

    def for_writes(self) -> str:
        """Return the flags of the events that a commit must store; an empty text means none.

        Without a valid copy of the setting, these are the flags of all events.
        """
        return self._sent if self.is_known else UNKNOWN_FLAGS


def parse_flags(text: str) -> str | None:
    """Return the letters of a value of the setting in a fixed order, with A expanded.

    Returns None if a letter is not supported, such as m for the misses of keys.
    """
    letters = set(text.replace("A", _ALL))
    return "".join([one for one in _ORDER if one in letters]) if letters <= set(_ORDER) else None


def shown_flags(flags: str) -> str:
    """Return the flags as CONFIG GET shows them, with A for all classes."""
    return flags.replace(_ALL, "A")


def sent_flags(flags: str) -> str:
    """Return the flags if they cause messages, and otherwise an empty text. They need a class, and K or E."""
    return flags if flags.strip("KE") not in ("", flags) else ""


def has_command_events(flags: str) -> bool:
    """Whether the flags select a class of events that commands cause, and not only expiry or eviction."""
    return not _OF_COMMANDS.isdisjoint(flags)
