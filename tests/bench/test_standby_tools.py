"""The runs of a standby work at their smallest sizes."""

import pytest

from tests.bench.benchmarks import figures_of

pytestmark = [pytest.mark.cluster, pytest.mark.slow]


@pytest.mark.parametrize("line", ["promotions --count 1", "timing --megabytes 2 --seconds 1"])
def test_the_tools_run(line: str) -> None:
    figures_of(f"tools.standby.{line}", ignored="writes a second")
