"""The ceiling of bare sockets, with short measurements."""

from unittest.mock import patch

import pytest
from msgspec import structs

from zkv.cli.main import run
from zkv.lab.bench.bare_server import bare_servers, connected, decode_reply, encode
from zkv.lab.bench.ceiling import Kind, Shape, measure

pytestmark = pytest.mark.timing

SHORT = Shape(outstanding=8, seconds=0.3, keys=500, value_bytes=20)


def test_bare_server_returns_what_was_written() -> None:
    with bare_servers(followers=2, is_durable=True) as address, connected(address) as socket:
        for number, (value, expected) in enumerate([(None, None), (b"a", None), (b"", None), (None, b"")]):
            socket.send(encode((number, b"key", value)))
            assert decode_reply(socket.recv()) == (number, expected)


@pytest.mark.parametrize("kind", list(Kind))
def test_ceiling_measures_every_kind(kind: Kind) -> None:
    rate = measure(kind, SHORT)
    assert rate.operations > SHORT.outstanding
    assert 0 < rate.p50_ms <= rate.p90_ms <= rate.p99_ms <= rate.p999_ms


@pytest.mark.parametrize("kind", [Kind.durable, Kind.get])
def test_ceiling_supports_many_clients(kind: Kind) -> None:
    assert measure(kind, structs.replace(SHORT, outstanding=1, clients=20)).operations > 20


def test_ceiling_command_prints_line(capfd: pytest.CaptureFixture[str]) -> None:
    assert run(["bench", "ceiling", "--only", "get", "--outstanding", "4", "--seconds", "0.2"]) == 0
    assert capfd.readouterr().out.startswith("get         4 outstanding")


def test_ceiling_of_writes_loads_no_rows_first() -> None:
    """With large values, all rows would not fit in memory."""
    with patch("zkv.lab.bench.ceiling.bare_servers", wraps=bare_servers) as servers:
        measure(Kind.put, Shape(outstanding=1, seconds=0.01, keys=100, value_bytes=10))
    assert not servers.call_args.kwargs.get("keys")
