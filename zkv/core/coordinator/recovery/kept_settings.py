"""The settings that the shard map does not show. Each node stores a copy, which survives a loss of the map."""

import msgspec

from zkv.core.coordinator.nodes.liveness import Liveness
from zkv.core.coordinator.nodes.policy_publisher import Publisher
from zkv.core.coordinator.state.state import CoordinatorState, MapCommand, SplitMergeThresholds, TableSettings
from zkv.core.message import Message
from zkv.core.protocol.cluster_recovery import SettingsCopy
from zkv.core.protocol.election_time import ElectionSetting
from zkv.core.protocol.features import CLUSTER_RECOVERY
from zkv.core.protocol.scrubbing import ScrubSettings


class _Settings(msgspec.Struct, frozen=True):
    """`thresholds` has those that an operator has set, and `tables` the tables that were created with borders."""

    thresholds: dict[str, int]
    gathers: bool
    scrub: ScrubSettings | None
    election: ElectionSetting | None
    leader_zones: dict[str, str] | None
    tables: list[TableSettings]


def copy_of_settings(state: CoordinatorState) -> SettingsCopy:
    """Return the present settings as nodes store them."""
    defaults = SplitMergeThresholds()._asdict()
    thresholds = {name: value for name, value in state.thresholds._asdict().items() if value != defaults[name]}
    if state.is_split_size_set:
        thresholds["split_bytes"] = state.thresholds.split_bytes
    tables = [one for _, one in sorted(state.settings.items()) if not one.dropped and (one.shards or one.splits)]
    settings = _Settings(thresholds, state.gathers, state.scrub, state.election, state.leader_zones, tables)
    return SettingsCopy(state.map.version, msgspec.msgpack.encode(settings, order="deterministic"))


def with_settings(command: MapCommand, copies: list[SettingsCopy]) -> MapCommand:
    """Return the first command of a recovered map with the newest of these settings, if there are any."""
    if not copies:
        return command
    kept = msgspec.msgpack.decode(max(copies, key=lambda copy: copy.version).settings, type=_Settings)
    created = {one.table: one for one in kept.tables}
    tables = [msgspec.structs.replace(created.get(one.table, one), name=one.name) for one in command.settings]
    return msgspec.structs.replace(
        command,
        settings=tuple(tables),
        gathers=kept.gathers,
        scrub=kept.scrub,
        election=kept.election,
        leader_zones=kept.leader_zones,
        **kept.thresholds,
    )


class SettingsPublisher:
    """Sends the settings to each node until it confirms them. `nodes` takes the confirmations."""

    def __init__(self, state: CoordinatorState, liveness: Liveness) -> None:
        self.nodes = Publisher(liveness, CLUSTER_RECOVERY.since)
        self._state = state
        self._copy: SettingsCopy | None = None

    def clear(self) -> None:
        """Forget the encoded settings, because the state was replaced."""
        self._copy = None

    def applied(self, command: MapCommand) -> None:
        """Note a command that may have changed the settings."""
        fields = (command.gathers, command.scrub, command.election, command.leader_zones)
        if command.cluster or command.settings or command.bounds() or any(field is not None for field in fields):
            self._copy = None

    def due(self) -> list[tuple[bytes, Message]]:
        """Return the settings for the nodes that must get them now."""
        if self._copy is None:
            self._copy = copy_of_settings(self._state)
        return [(source, self._copy) for source in self.nodes.receivers(self._copy.version)]
