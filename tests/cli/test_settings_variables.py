"""Settings of `zkv node` and `zkv coordinator` from environment variables."""

from pathlib import Path

import pytest

from zkv.cli.main import run
from zkv.gateway import run as gateway
from zkv.gateway.redis.server.topology.listeners import Listeners, Roles
from zkv.server import run as server
from zkv.server.settings import VARIABLES, CoordinatorSettings, NodeSettings, without_settings

NODE = {
    "ZKV_ID": "n1",
    "ZKV_DATA": "/nowhere/n1",
    "ZKV_LISTEN": "0.0.0.0:7410",
    "ZKV_JOIN": "10.0.0.1:7400,10.0.0.2:7400",
    "ZKV_ADVERTISE": "n1:7410",
    "ZKV_ZONE": "rack1",
    "ZKV_WEIGHT": "2",
    "ZKV_ENGINE": "sqlite",
    "ZKV_FLUSH": "inline",
    "ZKV_LEASE_READS": "0",
}


@pytest.fixture(autouse=True)
def trusted_network(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ZKV_TRUSTED_NETWORK", "1")


@pytest.fixture
def started(monkeypatch: pytest.MonkeyPatch) -> list[NodeSettings | CoordinatorSettings]:
    """The settings of each process that a command would run."""
    settings: list[NodeSettings | CoordinatorSettings] = []
    monkeypatch.setattr(server, "run_node", lambda given: settings.append(given) or 0)
    monkeypatch.setattr(server, "run_coordinator", lambda given: settings.append(given) or 0)
    return settings


def test_node_takes_all_settings_from_variables(
    started: list[NodeSettings | CoordinatorSettings], monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in NODE.items():
        monkeypatch.setenv(name, value)
    assert run(["node"]) == 0
    assert run(["node", "--id", "n2"]) == 0
    join = ("10.0.0.1:7400", "10.0.0.2:7400")
    expected = [Path("/nowhere/n1"), "0.0.0.0:7410", join, "n1:7410", "rack1", 2.0, "sqlite", "inline", False]
    assert started == [NodeSettings(name, *expected, trusted_network=True) for name in ("n1", "n2")]  # type: ignore[arg-type]  # a mixed list


def test_coordinator_takes_its_group_from_a_variable(
    started: list[NodeSettings | CoordinatorSettings], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ZKV_GROUP", "c1=10.0.0.1:7400/7401")
    monkeypatch.setenv("ZKV_ID", "c1")
    monkeypatch.setenv("ZKV_DATA", "/nowhere/c1")
    assert run(["coordinator"]) == 0
    assert isinstance(started[0], CoordinatorSettings)
    assert (started[0].listen, started[0].publish) == ("10.0.0.1:7400", "10.0.0.1:7401")


def test_help_names_each_variable(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "200")
    run(["node", "--help"])
    run(["coordinator", "--help"])
    text = capsys.readouterr().out
    assert [name for name in VARIABLES.values() if name not in text] == []


def test_processes_of_a_local_cluster_ignore_the_variables() -> None:
    assert without_settings(NODE | {"PATH": "/bin", "ZKV_ADDRESS": "a:1"}) == {"PATH": "/bin", "ZKV_ADDRESS": "a:1"}


def _config(directory: Path, text: str) -> str:
    (directory / "zkv.toml").write_text(text)
    return str(directory / "zkv.toml")


def test_option_comes_before_variable_and_variable_before_file(
    started: list[NodeSettings | CoordinatorSettings], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    text = """\ufeffengine = "sqlite"
        [node]
        id = "file"
        zone = "file"
        data = "n1"
        listen = "10.0.0.1:7410"
        join = ["c1:7400", "c2:7400"]
        weight = 2
        lease_reads = false
        [gateway]
        http = ["0.0.0.0:7480"]"""
    for name, value in {"ZKV_CONFIG": _config(tmp_path, text), "ZKV_ID": "variable", "ZKV_ZONE": "variable"}.items():
        monkeypatch.setenv(name, value)
    assert run(["node", "--id", "option"]) == 0
    place = ("option", tmp_path / "n1", "10.0.0.1:7410", ("c1:7400", "c2:7400"))
    assert started == [
        NodeSettings(*place, zone="variable", weight=2.0, engine="sqlite", lease_reads=False, trusted_network=True)
    ]


def test_gateway_takes_its_ports_from_variables_and_a_file(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    served = []
    monkeypatch.setattr(gateway, "serve", lambda *given, **named: (*given, named["cache"]))
    monkeypatch.setattr(gateway, "run", served.append)
    monkeypatch.setenv("ZKV_GATEWAY_REDIS", "a:1, b:2 c:3")
    text = '[gateway]\naddress = ["c1:1", "c2:1"]\nredis = ["d:4"]\nhttp = "e:5"\ncache = 1000\nslow-request-ms = 0'
    assert run(["gateway", "--config", _config(tmp_path, text)]) == 0
    assert served == [("c1:1,c2:1", {"http": [("e", 5)], "redis": [("a", 1), ("b", 2), ("c", 3)]}, 1_000)]


@pytest.mark.parametrize("source", ["none", "option", "variable", "file"])
def test_gateway_writes_pipelines_by_shard_if_asked(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, source: str
) -> None:
    served = []
    monkeypatch.setattr(gateway, "serve", lambda _, listeners, **named: (listeners, named["options"]["redis"]))
    monkeypatch.setattr(gateway, "run", served.append)
    if source == "variable":
        monkeypatch.setenv("ZKV_GATEWAY_PIPELINES_BY_SHARD", "1")
    config = _config(tmp_path, "[gateway]\npipelines-by-shard = true")
    words = {"option": ["--pipelines-by-shard"], "file": ["--config", config]}.get(source, [])
    assert run(["gateway", "--redis", "a:1", *words]) == 0
    [(listeners, options)] = served
    mode = Listeners(None, listeners["redis"], options["roles"] or Roles()).mode_of(listeners["redis"][0])
    assert (mode.name, mode.writes_by_shard) == ("standalone", source != "none")
    assert (run(["gateway", "--http", "a:1", *words]) == 0) == (source == "none")  # it would have no effect


@pytest.mark.parametrize(
    ("process", "text", "complaint"),
    [
        ("node", '[node]\nlistn = "a:1"', "`listn` is not a setting of a node, but `listen` is"),
        ("node", "[nodes]", "[nodes] is not one of [node], [coordinator], [gateway]"),
        ("node", 'weight = "2"\nzone = 1', "`weight`: give a number; `zone`: give a string"),
        ("node", 'lease-reads = "no"', "`lease-reads`: give true or false"),
        ("node", "slow-request-ms = true", "`slow-request-ms`: give a number, or a duration"),
        ("node", "slow-request-ms = -1", "`slow-request-ms`: "),
        ("node", 'log-level = "loud"', "'loud' is not one of"),
        ("node", "id = n1", "is not TOML: Invalid value (at line 1, column 6)"),
        ("coordinator", "new-cluster = true", "`new-cluster` cannot be in a file"),
        ("gateway", "redis = [6379]", "`redis`: give a string or an array of them"),
        ("gateway", 'cache = "much"', "`cache`: give a number of bytes"),
        ("gateway", 'address = "zkv:/ann:hunter2@a:1"', "address"),
    ],
)
def test_wrong_file_is_refused_with_the_key(
    capsys: pytest.CaptureFixture[str], tmp_path: Path, process: str, text: str, complaint: str
) -> None:
    assert run([process, "--config", _config(tmp_path, text)]) == 2
    message = capsys.readouterr().err
    assert complaint in message
    assert "hunter2" not in message


def test_block_cache_takes_a_size_with_a_unit(
    started: list[NodeSettings | CoordinatorSettings], monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in (NODE | {"ZKV_BLOCK_CACHE": "2GiB"}).items():
        monkeypatch.setenv(name, value)
    assert run(["node", "--block-cache", "512"]) != 0
    assert run(["node"]) == 0
    assert [settings.block_cache for settings in started if isinstance(settings, NodeSettings)] == [2 << 30]
