"""`zkv lock`: signals, the terminal, and the end of the command if the lock or its holder is lost."""

import os
import pty
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import pytest

import zkv
from tests.polling import is_readable
from zkv.cli.data import lock_supervisor
from zkv.cli.data.lock import LOCK_LOST
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

WITHIN_S = 30
# It and its child, which has a session of its own, print the signals that they get. Both go on until SIGKILL.
STUBBORN = """
import os, signal
for number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM):
    signal.signal(number, lambda number, frame: os.write(1, b"%d\\n" % number))
if not os.fork():
    os.setsid()
    os.write(1, os.environ["ZKV_LOCK_TOKEN"].encode() + b"\\n")
while True:
    signal.pause()
"""
# It counts SIGINT between two lines of the terminal.
INTERACTIVE = """
import signal, sys
seen = []
signal.signal(signal.SIGINT, lambda number, frame: seen.append(print("interrupted", flush=True)))
signal.signal(signal.SIGTERM, lambda number, frame: sys.exit(10 + len(seen)))
print("read", input().upper(), flush=True)
while True:
    signal.pause()
"""
Holder = subprocess.Popen[bytes]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1) as running:
        yield running


@pytest.fixture
def client(cluster: Cluster) -> Iterator[zkv.Client]:
    with cluster.client(timeout_s=20) as client:
        yield client
        client.delete("job")


def words(cluster: Cluster, ttl: str, *command: str) -> list[str]:
    """With the default actions of signals, which a shell changes for its background jobs."""
    start = (
        "import signal; [signal.signal(n, signal.SIG_DFL) for n in (1, 2, 3)]; from zkv.__main__ import main; main()"
    )
    return [sys.executable, "-c", start, "lock", "job", "--ttl", ttl, "--address", cluster.address, "--", *command]


@contextmanager
def holding(cluster: Cluster, *command: str, ttl: str = "3s") -> Iterator[Holder]:
    with subprocess.Popen(words(cluster, ttl, *command), stdout=subprocess.PIPE, bufsize=0, process_group=0) as holder:
        try:
            yield holder
        finally:
            lock_supervisor.send_signal(lock_supervisor.process_tree([holder.pid]), signal.SIGKILL)


def line(holder: Holder) -> int:
    assert holder.stdout is not None
    assert is_readable(holder.stdout, WITHIN_S)
    return int(holder.stdout.readline())


def has_ended(holder: Holder) -> bool:
    """Whether no process can write to the output any more."""
    assert holder.stdout is not None
    return is_readable(holder.stdout, 0) and not holder.stdout.read(1)


def test_signals_are_passed_on_and_the_lock_is_kept(cluster: Cluster, client: zkv.Client) -> None:
    with holding(cluster, sys.executable, "-c", STUBBORN, ttl="30s") as holder:
        token = line(holder)
        for number in lock_supervisor.PASSED_SIGNALS:
            holder.send_signal(number)
            assert [line(holder), line(holder)] == [number, number]
        entry = client.get_entry("job")
        assert entry is not None
        assert entry.version == token


def test_children_of_a_terminated_command_end_before_the_release(cluster: Cluster, client: zkv.Client) -> None:
    with holding(cluster, "sh", "-c", '"$0" -c "$1" & wait', sys.executable, STUBBORN) as holder:
        line(holder)
        holder.terminate()
        assert holder.wait(WITHIN_S) == 128 + signal.SIGTERM
        assert holder.communicate(timeout=WITHIN_S)[0].split()[0] == b"15"
        assert client.get("job") is None


def test_lost_lock_ends_the_command(cluster: Cluster, client: zkv.Client) -> None:
    with holding(cluster, sys.executable, "-c", STUBBORN) as holder:
        line(holder)
        client.delete("job")
        assert [line(holder), line(holder)] == [signal.SIGTERM] * 2
        assert holder.wait(WITHIN_S) == LOCK_LOST
        assert has_ended(holder)


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP])
def test_command_ends_before_the_lock_of_a_failed_holder(cluster: Cluster, client: zkv.Client, number: int) -> None:
    with holding(cluster, sys.executable, "-c", STUBBORN) as holder:
        line(holder)
        processes = lock_supervisor.process_tree([holder.pid])[2:]  # after the holder and the supervisor
        holder.send_signal(number)
        with client.lock("job", wait_s=WITHIN_S):
            assert (len(processes), lock_supervisor.process_tree(processes)) == (2, [])
        holder.send_signal(signal.SIGCONT)
        assert holder.wait(WITHIN_S) == (LOCK_LOST if number == signal.SIGSTOP else -number)


def test_command_ends_if_the_lock_cannot_be_renewed(cluster: Cluster, client: zkv.Client) -> None:
    with holding(cluster, sys.executable, "-c", STUBBORN) as holder:
        line(holder)
        cluster.pause("node1")
        try:
            assert holder.wait(WITHIN_S) == LOCK_LOST
        finally:
            cluster.resume("node1")
        assert holder.communicate(timeout=WITHIN_S)[0].split() == [b"15", b"15"]


def test_command_ends_with_its_supervisor(cluster: Cluster, client: zkv.Client) -> None:
    with holding(cluster, "sh", "-c", "echo $PPID; exec sleep 600") as holder:
        os.kill(line(holder), signal.SIGKILL)
        assert holder.communicate(timeout=WITHIN_S)[0] == b""
        assert holder.returncode == 1


def test_command_has_the_terminal_and_gets_ctrl_c_once(cluster: Cluster, client: zkv.Client) -> None:
    def read_until(text: bytes) -> None:
        output = b""
        while text not in output:
            assert is_readable(terminal, WITHIN_S), output
            output += os.read(terminal, 1_024)

    terminal, device = pty.openpty()
    in_terminal = "import os, sys; os.login_tty(0); os.execv(sys.argv[1], sys.argv[1:])"
    command = [sys.executable, "-c", in_terminal, *words(cluster, "30s", sys.executable, "-c", INTERACTIVE)]
    with subprocess.Popen(command, stdin=device) as holder:
        try:
            os.write(terminal, b"hello\n")
            read_until(b"read HELLO")
            os.write(terminal, b"\x03")
            read_until(b"interrupted")
            holder.terminate()
            assert holder.wait(WITHIN_S) == 11
        finally:
            holder.kill()
            for descriptor in (terminal, device):
                with suppress(OSError):
                    os.close(descriptor)


def test_command_inherits_the_descriptors_of_the_caller_and_no_others(cluster: Cluster) -> None:
    def run(*command: str) -> bytes:
        shell = ["bash", "-c", 'PYTHONDEVMODE=1 exec "$@" 2>&1 7< <(echo input)', "-", *command]
        return subprocess.run(shell, stdout=subprocess.PIPE, timeout=WITHIN_S, check=True).stdout

    command = ["sh", "-c", "cat <&7 && ls /dev/fd/"]
    assert run(*words(cluster, "30s", *command)) == run(*command)


@pytest.mark.skipif(not os.access("/bin/ps", os.X_OK), reason="needs ps")
def test_processes_are_found_without_proc(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lock_supervisor, "_IS_LINUX", False)
    assert os.getpid() in lock_supervisor.process_tree([os.getppid()])
