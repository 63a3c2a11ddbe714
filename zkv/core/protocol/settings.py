"""The table of the cluster's settings, and the message that changes them.

A new setting needs a declaration here, an option in `cli/cluster/tune.py`, and the code that reads it. A coordinator
reads it by `CoordinatorState.setting`, and a node from `SettingsCopy.chosen`. Checks, log entries, rows, the status and
the recovery of a lost map follow from the declaration.
"""

from collections.abc import Callable, Mapping
from typing import Annotated, Final, NamedTuple

from msgspec import Meta

from zkv import limits
from zkv.core.message import Message
from zkv.core.protocol.election_time import ELECTION_MS_MAX
from zkv.core.protocol.scrubbing import ScrubSettings
from zkv.core.shardmap.messages import ClusterSettings, Name

MAP_ROW: Final = b"cu"  # the settings of this row are part of the shard map


class SetSettings(Message, tag=230, frozen=True, gc=False):
    """Client to coordinator: change these settings together, by name."""

    id: int
    settings: Annotated[dict[Name, int], Meta(max_length=256)]


class Setting(NamedTuple):
    """One number that an operator can set for the whole cluster. A switch has a bool as its default.

    `text` names it in messages. `row` is its key in the coordinators' state; a new setting takes b"c_" and its name.
    With `allows_zero`, 0 is valid beside the range. A new setting has its first protocol in `since`, and can be set
    once the upgrade to that is finished. `since` is 0 if every admitted peer knows the setting. Without
    `is_tuned`, it is a fact about this cluster, which neither `zkv tune` nor a backup has.
    """

    name: str
    text: str
    default: int
    row: bytes
    least: int | Callable[[], int] = 0  # a function, for a limit that the simulator lowers
    most: int = 2**63 - 1
    allows_zero: bool = False
    since: int = 0
    is_tuned: bool = True

    @property
    def is_switch(self) -> bool:
        """Whether the setting is on (1) or off (0)."""
        return isinstance(self.default, bool)

    @property
    def is_in_ms(self) -> bool:
        """Whether the value is in milliseconds, which users give and see as seconds."""
        return self.name.endswith("_ms")

    def of(self, chosen: Mapping[str, int]) -> int:
        """Return the value among those that an operator has chosen, or else the default. A switch gives a bool."""
        value = chosen.get(self.name, self.default)
        return bool(value) if self.is_switch else value

    def reject_reason(self, value: float) -> str:
        """Return why the value is invalid. Empty: it is valid."""
        if self.is_switch:
            return "" if value in (0, 1) else f"{self.text} is on or off, not {value!r}"
        least = self.least() if callable(self.least) else self.least
        is_number = self.is_in_ms or type(value) is int
        if is_number and (least <= value <= self.most or (self.allows_zero and value == 0)):
            return ""
        start = f"{self.text} must be 0, or" if self.allows_zero else f"{self.text} must be"
        if self.is_in_ms:
            return f"{start} from {least / 1_000:.10g} to {self.most / 1_000:.10g} seconds, not {value / 1_000:.10g}"
        return f"{start} a number from {least} to {self.most}, not {value!r}"


SETTINGS: Final[dict[str, Setting]] = {}


def _declare(setting: Setting) -> Setting:
    assert setting.name not in SETTINGS
    SETTINGS[setting.name] = setting
    return setting


# Settings that share a row stand in the order of the fields of its message, which also has their defaults.
_MAP, _SCRUB = ClusterSettings(), ScrubSettings()
BALANCE: Final = _declare(Setting("balance", "balancing", _MAP.balance, MAP_ROW))
GRACE_MS: Final = _declare(Setting("grace_ms", "the grace period", _MAP.grace_ms, MAP_ROW, most=limits.GRACE_MS_MAX))
MOVES_PER_NODE: Final = _declare(
    Setting("moves_per_node", "moves per node", _MAP.moves_per_node, MAP_ROW, 1, limits.MOVES_PER_NODE_MAX)
)
SNAPSHOT_RATE: Final = _declare(
    Setting(
        "bytes_per_s", "the snapshot rate", _MAP.bytes_per_s, MAP_ROW, limits.SNAPSHOT_RATE_BYTES_MIN, allows_zero=True
    )
)
# A shard is split above SPLIT_BYTES, or after HOT_MS above SPLIT_REQUESTS a second. Neighbours up to MERGE_BYTES are
# merged after they were idle for COLD_MS. A size or rate of 0 turns that kind of change off.
SPLIT_BYTES: Final = _declare(
    Setting(
        "split_bytes", "the split size", limits.SPLIT_BYTES, b"cb", lambda: limits.SPLIT_BYTES_MIN, allows_zero=True
    )
)
SPLIT_REQUESTS: Final = _declare(Setting("split_requests", "the rate of a hot shard", limits.SPLIT_REQUESTS, b"cq"))
MERGE_BYTES: Final = _declare(Setting("merge_bytes", "the maximum size of a merged shard", limits.MERGE_BYTES, b"ce"))
HOT_MS: Final = _declare(Setting("hot_ms", "the time before a split", limits.HOT_MS, b"cw", most=3_600_000))
COLD_MS: Final = _declare(Setting("cold_ms", "the time before a merge", limits.COLD_MS, b"cy", most=30 * 86_400_000))
GATHERS: Final = _declare(Setting("gathers", "the gathering of leaders", True, b"cl"))
SCRUB_RATE: Final = _declare(Setting("scrub_bytes_per_s", "the rate of the scrub", _SCRUB.bytes_per_s, b"cx"))
SCRUB_EVERY_S: Final = _declare(Setting("scrub_every_s", "the time between two scrubs", _SCRUB.every_s, b"cx"))
ELECTION_MS: Final = _declare(
    Setting(
        "election_ms", "the election timeout", limits.ELECTION_MS_MIN, b"ch", limits.ELECTION_MS_MIN, ELECTION_MS_MAX
    )
)
HISTORY_BYTES: Final = _declare(
    Setting("history_bytes", "the size of the history", limits.KEPT_CHANGES_BYTES, b"c_history_bytes", 2**24, 2**34)
)
# The last release has stored it during an upgrade, until `zkv upgrade finish`. See `features.RANKS_UNASKED`.
OLD_CLIENTS: Final = _declare(Setting("old_clients", "the end of an upgrade", False, b"c_old_clients", is_tuned=False))

# The highest ELECTION_MS so far. It is stored like a setting, but only the coordinator sets it (rule 78).
LONGEST_ELECTION_MS: Final = ELECTION_MS._replace(name="longest_election_ms")
