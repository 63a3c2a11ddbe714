"""The ceiling of bare sockets, with short measurements."""

import pytest
from msgspec import structs

from zkv.cli.main import run
from zkv.lab.bench.ceiling import Kind, Shape, measure, rate_of

pytestmark = pytest.mark.timing

SHORT = Shape(outstanding=8, seconds=0.3, keys=500, value_bytes=20)


def test_rate_quantiles_match_sorted_latencies() -> None:
    rate = rate_of([number / 1000 for number in reversed(range(1000))], seconds=2.0)
    assert (rate.operations, rate.ops_per_s) == (1000, 500)
    assert (rate.p50_ms, rate.p90_ms, rate.p99_ms, rate.p999_ms) == (500.0, 900.0, 990.0, 999.0)


def test_rate_without_replies_is_zero() -> None:
    assert rate_of([], seconds=1.0).ops_per_s == 0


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
