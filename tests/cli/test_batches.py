"""The commands for several keys, with more keys than one request takes."""

import json
from collections.abc import Iterator

import pytest

from tests.client.fake_server import FakeServer
from tests.core.client.fake_shards import REPLY_LOST
from tests.core.client.faults import reject
from zkv import limits
from zkv.cli.main import run
from zkv.core.shard.commands import Reason

ROUND = 40
KEYS = [f"k{number}" for number in range(5 * ROUND)]
PAIRS = [word for key in KEYS for word in (key, "v")]


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeServer]:
    monkeypatch.setattr(limits, "BATCH_OPERATIONS_MAX", 10)
    monkeypatch.setattr(limits, "ROUND_ROWS_MAX", ROUND)
    with FakeServer() as server:
        monkeypatch.setenv("ZKV_ADDRESS", server.coordinator)
        yield server


@pytest.mark.usefixtures("server")
def test_commands_take_long_batches(capfd: pytest.CaptureFixture[str]) -> None:
    assert (run(["mput", *PAIRS]), capfd.readouterr().out) == (0, "200\n")
    assert (run(["mget", *KEYS]), capfd.readouterr().out) == (0, "".join(f"{key}\tv\n" for key in KEYS))
    assert run(["delete", "--json", *KEYS]) == 0
    assert json.loads(capfd.readouterr().out) == [{"key": key, "deleted": True} for key in KEYS]


@pytest.mark.slow
def test_error_counts_the_keys_of_each_outcome(server: FakeServer, capfd: pytest.CaptureFixture[str]) -> None:
    server.fault = lambda address, group: REPLY_LOST if len(server.effects) >= ROUND else None
    assert run(["mput", "--timeout", "1", *PAIRS]) == 4
    out, err = capfd.readouterr()
    *outcomes, cause = err.splitlines()
    assert outcomes == [
        "zkv: 40 of 200 keys written: k0, k1, k2, k3, k4, ...",
        "zkv: 40 of 200 keys perhaps written: k40, k41, k42, k43, k44, ...",
        "zkv: 120 of 200 keys not written: k80, k81, k82, k83, k84, ...",
    ]
    assert (out, "may or may not have taken effect" in cause, ".results" in cause) == ("", True, False)


@pytest.mark.parametrize(("words", "field"), [(["mput", *PAIRS], "version"), (["delete", *KEYS], "deleted")])
def test_json_has_the_outcome_of_each_key(
    words: list[str], field: str, server: FakeServer, capfd: pytest.CaptureFixture[str]
) -> None:
    full = reject(Reason.DISK_FULL)
    server.fault = lambda address, group: full(address, group) if len(server.effects) >= ROUND else None
    assert run([*words, "--json"]) != 0
    rows = json.loads(capfd.readouterr().out)
    assert [row["key"] for row in rows] == KEYS
    assert [row["key"] for row in rows if field in row] == KEYS[:ROUND]
    assert {(row["effect"], "disk full" in row["error"]) for row in rows[ROUND:]} == {("none", True)}
