"""The Redis gateway gives the replies that a real server gave. `--rewrite` records them again."""

from collections.abc import Iterator
from pathlib import Path

import pytest
import redis_script

from tests.differential import real_servers
from tests.differential.redis_servers import OnPorts
from tests.scenarios import recorded
from zkv.gateway.redis.commands.all import COMMANDS


@pytest.fixture(scope="module")
def real() -> Iterator[OnPorts]:
    with real_servers.redis_server() as port:
        yield OnPorts(port)


@pytest.mark.parametrize("path", recorded.paths("redis"), ids=lambda path: path.stem)
def test_replies_equal_those_of_redis(path: Path, rewrite: bool, request: pytest.FixtureRequest) -> None:
    if rewrite:
        scenario = recorded.read(path)
        redis_script.record(scenario, request.getfixturevalue("real"))
        scenario.write()
    faults = list(redis_script.faults(recorded.read(path)))
    assert not faults, "\n".join(faults)


def test_each_command_has_a_scenario() -> None:
    names = set()
    for step in recorded.all_steps("redis"):
        words = [word.decode("latin-1").lower() for word in redis_script.words_of(step)[1]]
        if "wrong number of arguments" not in step.replies.get("", ""):
            names |= {"|".join(words[:1]), "|".join(words[:2])}
    of_modes = {"cluster|help", *(name for name in COMMANDS if name.startswith("sentinel|"))}  # see test_modes.py
    assert sorted({*COMMANDS} - names - of_modes) == []
