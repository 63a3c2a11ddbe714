"""Two gateways of a real cluster answer random programs as real servers do."""

from collections import Counter

import pytest

from tests.differential import real_servers
from tests.differential.run import differences

pytestmark = [pytest.mark.release, pytest.mark.cluster]


@pytest.mark.timeout(1_200)
@pytest.mark.parametrize(
    ("protocol", "program", "count"),
    [("redis", "redis-server", 5_000), ("lua", "redis-server", 5_000), ("mongodb", "mongod", 1_500)],
)
def test_random_programs_show_only_named_differences(protocol: str, program: str, count: int) -> None:
    if real_servers.find(program) is None:
        pytest.skip(real_servers.missing(program))
    counts: Counter[str] = Counter()
    found = list(differences(protocol, count, counts))
    assert not found, "\n".join(found)
    assert counts["commands"] >= count
