"""The settings that the shard map does not show. Each node stores a copy, which survives a loss of the map."""

import msgspec

from zkv.core.coordinator.nodes.liveness import Liveness
from zkv.core.coordinator.nodes.policy_publisher import Publisher
from zkv.core.coordinator.state.state import CoordinatorState, MapCommand, TableSettings
from zkv.core.coordinator.state.stored_settings import command_fields
from zkv.core.message import Message
from zkv.core.protocol.cluster_recovery import SettingsCopy


class _Settings(msgspec.Struct, frozen=True):
    """The settings of tables. `tables` has those that were created with borders."""

    leader_zones: dict[str, str] | None
    tables: list[TableSettings]


def copy_of_settings(state: CoordinatorState) -> SettingsCopy:
    """Return the present settings as nodes store them."""
    tables = [one for _, one in sorted(state.settings.items()) if not one.dropped and (one.shards or one.splits)]
    settings = _Settings(state.leader_zones, tables)
    return SettingsCopy(state.map.version, msgspec.msgpack.encode(settings, order="deterministic"), dict(state.chosen))


def with_settings(command: MapCommand, copies: list[SettingsCopy]) -> MapCommand:
    """Return the first command of a recovered map with the newest of these settings, if there are any."""
    if not copies:
        return command
    newest = max(copies, key=lambda copy: copy.version)
    kept = msgspec.msgpack.decode(newest.settings, type=_Settings)
    created = {one.table: one for one in kept.tables}
    tables = [msgspec.structs.replace(created.get(one.table, one), name=one.name) for one in command.settings]
    return msgspec.structs.replace(
        command, settings=tuple(tables), leader_zones=kept.leader_zones, **command_fields(newest.chosen, newest.chosen)
    )


class SettingsPublisher:
    """Sends the settings to each node until it confirms them. `nodes` takes the confirmations."""

    def __init__(self, state: CoordinatorState, liveness: Liveness) -> None:
        self.nodes = Publisher(liveness)
        self._state = state
        self._copy: SettingsCopy | None = None

    def clear(self) -> None:
        """Forget the encoded settings, because the state was replaced."""
        self._copy = None

    def applied(self, command: MapCommand) -> None:
        """Note a command that may have changed the settings."""
        if command.cluster or command.settings or command.chosen_settings() or command.leader_zones is not None:
            self._copy = None

    def due(self) -> list[tuple[bytes, Message]]:
        """Return the settings for the nodes that must get them now."""
        if self._copy is None:
            self._copy = copy_of_settings(self._state)
        return [(source, self._copy) for source in self.nodes.receivers(self._copy.version)]
