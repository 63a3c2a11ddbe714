"""Each declared setting is checked, stored and recovered."""

import pytest
from msgspec import msgpack

from tests.core.coordinator.fake_cluster import FakeCluster, serving_cluster
from tests.core.coordinator.unfinished import unfinished_cluster
from zkv.core.coordinator.recovery.kept_settings import copy_of_settings, with_settings
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.state import CoordinatorState, Counters, MapCommand, decode_command, encode
from zkv.core.protocol.messages import AdminError, AdminOk
from zkv.core.protocol.settings import SETTINGS, SetSettings, Setting
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.shardmap.messages import MapDelta


def unusual(protocol: int) -> dict[str, int]:
    """Return a value other than the default for each setting of this protocol."""
    known = [one for one in SETTINGS.values() if one.since <= protocol]
    return {one.name: int(not one.default) if one.is_switch else one.most for one in known}


def answer(cluster: FakeCluster, wanted: dict[str, int]) -> object:
    cluster.ask(SetSettings(77, wanted))
    cluster.run_until(lambda: cluster.answer_to(77) is not None)
    return cluster.answer_to(77)


@pytest.fixture
def new_setting(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(SETTINGS, "trial", Setting("trial", "the trial", 3, b"c_trial", most=9, since=PROTOCOL_VERSION))


@pytest.mark.usefixtures("new_setting")
def test_each_setting_survives_a_restart_and_a_lost_map() -> None:
    cluster, wanted = serving_cluster("n1", "n2", "n3"), unusual(PROTOCOL_VERSION)
    assert isinstance(answer(cluster, wanted), AdminOk)
    first = MapCommand(MapDelta(1, 1, tuning=cluster.map.tuning), Counters(), cluster=5)
    recovered = CoordinatorState()
    recovered.apply(decode_command(encode(with_settings(first, [copy_of_settings(cluster.state)]))))
    for state in (cluster.state, CoordinatorState.load(cluster.rows), recovered):
        assert {name: state.setting(one) for name, one in SETTINGS.items()} == wanted


@pytest.mark.usefixtures("new_setting")
@pytest.mark.parametrize("wrong", [{"trial": 1}, {"election_ms": 1}, {"gathers": 2}, {"longest_election_ms": 600}])
def test_refused_request_changes_no_setting(wrong: dict[str, int]) -> None:
    cluster = unfinished_cluster("n1", "n2", "n3")
    assert isinstance(answer(cluster, {"hot_ms": 5} | wrong), AdminError)
    assert cluster.state.chosen == {}


def test_settings_with_own_fields_keep_their_rows_and_log_entries() -> None:
    state = serving_cluster("n1", "n2", "n3").state
    changeset = Changeset(state)
    for name, value in {"gathers": 1, "hot_ms": 5, "scrub_every_s": 7, "election_ms": 900}.items():
        changeset.choose(SETTINGS[name], value)
    command = changeset.command()
    assert command is not None
    scrub, election = [176, 2**20, 7], [178, 900, 900]
    assert msgpack.decode(encode(command))[-5:] == [scrub, election, None, None, None]
    rows = {b"cl": b"\1", b"cw": bytes(7) + b"\5", b"cx": msgpack.encode(scrub), b"ch": msgpack.encode(election)}
    assert rows.items() <= state.changes(command).items()
