"""Tests of the steps of one process that moves to keys, with real sockets."""

from collections.abc import Iterator
from pathlib import Path
from uuid import uuid4

import pytest

from zkv.core.protocol.key_migration import KeyStep, KeyStepAnswer, SetKeyStep, secured_address
from zkv.net import socket_io, sockets
from zkv.net.access import access_control
from zkv.net.keys import ClusterKeys, Keys, make_keys
from zkv.net.poller import Poller
from zkv.server.key_migration import KeyMigration
from zkv.testing.ports import ClaimedPorts
from zkv.wire import codec

ROUNDS, SILENT_ROUNDS = 3_000, 100  # of 10 ms; until a message must have arrived, and counts as refused


class Process:
    """A ROUTER that moves to keys, as in a node."""

    def __init__(self, keys: Keys | None, data: Path, address: str) -> None:
        self.address = address
        self.reconnected = 0
        self.context = sockets.context(keys)
        self.migration = KeyMigration(
            self.context,
            data,
            accept_plain=True,
            listening=lambda: {self.router: address},
            reconnect=self._reconnect,
            unconnected=lambda: ["h:1", "h:1"],
            plain_hosts=lambda: ["h2"],
        )
        self.poller = Poller()
        self.access = access_control(self.context, self.poller)
        self.router = sockets.router(self.context, address)
        self.poller.add(self.router)

    def _reconnect(self) -> None:
        self.reconnected += 1

    def take(self, step: KeyStep | None) -> KeyStepAnswer | None:
        return self.migration.answer(codec.encode(SetKeyStep(7, step)))

    def accepts(self, address: str, keys: Keys | None, rounds: int = ROUNDS) -> bool:
        """Whether a message of a new client arrives."""
        context = sockets.context(keys)
        dealer, own = sockets.dealer(context, address), uuid4().bytes  # those of an earlier client can still arrive
        try:
            for _ in range(rounds):
                socket_io.send_nowait(dealer, own)
                ready = self.poller.ready(10)
                check = None
                if self.access is not None:
                    self.access.answer(ready)
                    check = self.access.check
                arrived = socket_io.receive_all_from_router(self.router, check) if self.router in ready else []
                if own in [body for _, body in arrived]:
                    return True
            return False
        finally:
            sockets.close(dealer, clean=False)
            context.term()

    def close(self) -> None:
        self.poller.close()
        if self.access is not None:
            self.access.close()
        sockets.close(self.router, clean=False)
        self.context.term()


@pytest.fixture
def address() -> Iterator[str]:
    with ClaimedPorts(1, beside=(500,)) as claimed:
        yield f"127.0.0.1:{claimed.ports[0]}"


@pytest.fixture
def keys() -> ClusterKeys:
    return make_keys()


@pytest.mark.slow
def test_each_step_changes_what_the_process_accepts(address: str, keys: ClusterKeys, tmp_path: Path) -> None:
    process = Process(keys.node, tmp_path, address)
    assert process.take(None) == KeyStepAnswer(7, KeyStep.PLAIN, ("h:1",), ("h2",))
    for step in (KeyStep.CONNECT, KeyStep.PLAIN, KeyStep.CONNECT):
        assert process.take(step) == KeyStepAnswer(7, step, ("h:1",), ("h2",))
    assert process.accepts(address, None)
    assert process.accepts(secured_address(address), keys.node)
    process.take(KeyStep.CLOSE)
    assert not process.accepts(address, None, SILENT_ROUNDS)
    assert process.accepts(address, keys.node)
    assert process.accepts(secured_address(address), keys.node)
    assert process.take(KeyStep.PLAIN) == KeyStepAnswer(7, KeyStep.CLOSE, ("h:1",), ("h2",))
    assert process.reconnected == 4
    process.take(KeyStep.ENFORCED)
    process.close()
    restarted = Process(keys.node, tmp_path, address)
    assert restarted.migration.step is KeyStep.ENFORCED
    assert not restarted.accepts(address, None, SILENT_ROUNDS)
    restarted.close()


def test_a_lost_file_does_not_undo_the_move(address: str, keys: ClusterKeys, tmp_path: Path) -> None:
    file, copy = tmp_path / "key_step", tmp_path / "key_step_copy"
    file.write_text(f"{KeyStep.ENFORCED:d}\n")  # data format 7 had no copy
    for lose in (lambda: None, file.unlink, copy.unlink, lambda: file.write_text("")):
        lose()
        process = Process(keys.node, tmp_path, address)
        process.migration.serving()
        step = process.migration.step
        process.close()
        assert step is KeyStep.ENFORCED


def test_a_start_without_keys_lets_the_next_move_begin(address: str, keys: ClusterKeys, tmp_path: Path) -> None:
    for own, step in ((keys.node, KeyStep.PLAIN), (None, KeyStep.ENFORCED), (keys.node, KeyStep.PLAIN)):
        process = Process(own, tmp_path, address)
        assert process.migration.step is step
        process.migration.serving()
        process.take(KeyStep.ENFORCED)
        process.close()


@pytest.mark.slow
def test_a_cluster_with_users_accepts_no_connections_without_keys(
    address: str, keys: ClusterKeys, tmp_path: Path
) -> None:
    process = Process(keys.node, tmp_path, address)
    assert process.access is not None
    process.access.has_users = lambda: True
    assert not process.accepts(address, None, SILENT_ROUNDS)
    assert process.accepts(secured_address(address), keys.node)
    process.close()


def test_other_frames_are_invalid(address: str, keys: ClusterKeys, tmp_path: Path) -> None:
    process = Process(keys.node, tmp_path, address)
    assert process.migration.answer(b"\x93\x68\x01") is None
    process.close()


def test_the_secured_port_is_valid_for_each_port() -> None:
    assert [secured_address(f"[::1]:{port}") for port in (1, 7400, 65_035, 65_036)] == [
        "[::1]:501",
        "[::1]:7900",
        "[::1]:65535",
        "[::1]:64536",
    ]
