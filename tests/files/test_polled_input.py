"""`zkv import` from a pipe that pauses."""

import subprocess
import sys
import threading
from collections.abc import Iterator

import pytest

from tests.client.fake_server import FakeServer
from tests.core.client.fake_shards import REQUEST_LOST
from zkv.core.shard.commands import WriteGroup
from zkv.core.shard.request_groups import Group

_DEADLINE_S = 30


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with FakeServer(shards=1) as server:
        yield server


@pytest.mark.slow
def test_import_writes_and_retries_while_its_input_pauses(server: FakeServer) -> None:
    attempts: list[Group] = []
    was_retried = threading.Event()

    def fault(address: str, group: Group) -> str | None:
        if isinstance(group, WriteGroup):
            attempts.append(group)
            if len(attempts) == 1:
                return REQUEST_LOST
            was_retried.set()
        return None

    server.fault = fault
    command = [sys.executable, "-m", "zkv", "import", "--address", server.coordinator]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE) as importing:
        assert importing.stdin is not None
        for number in range(600):
            importing.stdin.write(b"row %d\tv\n" % number)
        importing.stdin.flush()
        retried = was_retried.wait(_DEADLINE_S)
        _, output = importing.communicate(b"last\tv\n", timeout=_DEADLINE_S)
    assert retried, "the request is repeated only after the next row"
    assert output.decode().splitlines()[-1] == "601 rows imported, 0 lines rejected"
