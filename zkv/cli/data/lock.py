"""The command `zkv lock`: runs a command while it holds a lock."""

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from zkv.cli import options as o
from zkv.cli.data.lock_supervisor import BLOCKED_SIGNALS, PASSED_SIGNALS, Channel, process_tree, send_signal
from zkv.cli.render import note
from zkv.cli.units import duration_option
from zkv.core.client.transactions.change_waits import wait_for_row
from zkv.errors import ConditionFailed, StartError, ZkvError
from zkv.net.clock import now_ms

if TYPE_CHECKING:
    from zkv.client.client import Client
    from zkv.client.future import ResultFuture
    from zkv.client.locks.blocking import Lock

LOCK_LOST: Final = 75  # EX_TEMPFAIL; few commands exit with it
_REPORT_S_MAX: Final = 0.1  # between two checks of the lock's remaining time
_WAIT_S: Final = 60.0  # the timeout of one wait for a change of the lock's row; the wait is repeated
# The supervisor needs no other package, and must not import files of the working directory.
_SUPERVISOR: Final = (
    f"import sys; sys.path.append({str(Path(__file__).parents[3])!r});"
    "from zkv.cli.data.lock_supervisor import main; main(*sys.argv[1:])"
)


def lock(
    name: Annotated[str, typer.Argument(metavar="NAME", help="Name of the lock: the key of its row.")],
    command: Annotated[list[str], typer.Argument(metavar="-- COMMAND...", help="Command to run.")],
    ttl: Annotated[float, duration_option(help="The lock expires this long after its last renewal.")] = 10,
    wait: Annotated[float, duration_option(help="How long to wait for the lock.")] = 60,
    table: o.TableOption = o.TABLE,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Run COMMAND while holding the lock NAME, and exit with its exit code.

    Only one process of all machines holds the lock. COMMAND finds the fencing token in ZKV_LOCK_TOKEN. SIGTERM, SIGINT,
    SIGHUP and SIGQUIT are passed on to it. If the lock is lost or cannot be renewed, COMMAND and its children get
    SIGTERM and then SIGKILL, and the exit code is 75. It is 4 if the lock is not free in time.

    SIGKILL follows after a fifth of the TTL, 10 s at most. With a TTL of 10 s, SIGTERM comes 7 s after the last
    renewal. If another client deletes or overwrites the row, only the token protects until COMMAND is ended.

    COMMAND keeps the terminal and open files, and finds NAME in ZKV_LOCK_NAME. Its children continue after it exits,
    unless a signal was passed on. They can also continue if the supervisor process is killed, if they run as another
    user, or on macOS if their parent has exited. A SIGTERM or SIGHUP to the process group reaches COMMAND twice.

    Example: zkv lock jobs/nightly -- ./nightly.sh --full
    """
    with o.connected(address, timeout) as client, ExitStack() as stack:
        held = stack.enter_context(client.lock(o.argument_bytes(name), ttl, wait, table=table))
        environment = os.environ | {"ZKV_LOCK_NAME": name, "ZKV_LOCK_TOKEN": str(held.token)}
        status = _run(command, environment, _Holding(client, held, table, ttl))
        is_kept = _release(stack.close)
    if status is None:
        note(f"zkv: {command[0]} was ended, because the lock {name} was lost or could not be renewed in time")
    elif not is_kept:
        note(f"zkv: the lock {name} was lost while {command[0]} ran; another process may have held it meanwhile")
    raise typer.Exit(LOCK_LOST if status is None or not is_kept else 128 - status if status < 0 else status)


class _Holding:
    """Watches a held lock, so that the supervisor can be told when it expires or is lost."""

    def __init__(self, client: "Client", held: "Lock", table: str, ttl_s: float) -> None:
        self.ttl_s = ttl_s
        self._client = client
        self._held = held
        self._table = table
        self._changed = self._wait()

    def expires_ms(self) -> int:
        return now_ms() + int(self._held.remaining_s * 1_000)

    def is_lost(self) -> bool:
        """Whether the lock has expired or its row has changed. A change is noticed at once, not at the next renewal."""
        if self._changed.is_done:
            if self._changed.error() is None and self._changed.result():
                return True
            self._changed = self._wait()
        return not self._held.remaining_s

    def _wait(self) -> "ResultFuture[bool]":
        return self._client.ask(wait_for_row(self._table, self._held.name, self._held.token or 0), timeout_s=_WAIT_S)


def _release(release: Callable[[], None]) -> bool:
    """Release the lock by calling `release`, and return False only if the lock turns out to be lost.

    After any other error of zkv, it prints a note and returns True, so that the command's exit code is kept.
    """
    try:
        release()
    except ConditionFailed:
        return False
    except ZkvError as error:
        note(f"zkv: the lock was not released, and expires after its TTL: {error.what}")
    return True


def _run(command: list[str], environment: dict[str, str], holding: _Holding) -> int | None:
    """Run the command under a supervisor process, and keep telling that process when the lock can expire.

    Returns the command's exit status, which is negative after a signal, or None if the command was ended because of the
    lock. Raises StartError if it cannot be started, or if the supervisor dies.
    """
    own_end, other_end = socket.socketpair()
    channel, reported = Channel(own_end), dict[str, int]()
    with own_end, _passing_signals(channel):
        with other_end:
            arguments = map(str, [other_end.fileno(), round(holding.ttl_s * 1_000), holding.expires_ms(), *command])
            words = [sys.executable, "-P", "-S", "-c", _SUPERVISOR, *arguments]
            mask = signal.pthread_sigmask(signal.SIG_BLOCK, BLOCKED_SIGNALS)  # the supervisor inherits that
            other_end.set_inheritable(True)  # of the other descriptors, only those of the caller are inheritable
            try:
                supervisor = subprocess.Popen(words, env=environment, close_fds=False)
            finally:
                signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        while channel.is_open:
            channel.send("lost" if holding.is_lost() else "expires", holding.expires_ms())
            reported.update(channel.receive(min(holding.ttl_s / 30, _REPORT_S_MAX)))
        supervisor.wait()
    if "failed" in reported:
        what = f"{command[0]} cannot be started: {os.strerror(reported['failed'])}"
        raise StartError(what, advice="check the command")
    if "ended" in reported or "exited" in reported:
        return reported.get("exited")
    if "started" in reported:  # the supervisor was killed
        send_signal(process_tree([reported["started"]]), signal.SIGKILL)
    what = f"the process that supervises {command[0]} has ended with status {supervisor.returncode}"
    raise StartError(what, advice="check that no child of the command still runs")


@contextmanager
def _passing_signals(channel: Channel) -> Iterator[None]:
    """Forward signals to the supervisor during the block. Ignored signals, as under `nohup`, stay ignored."""
    before = {number: signal.getsignal(number) for number in PASSED_SIGNALS}
    try:
        for number, handler in before.items():
            if handler != signal.SIG_IGN:
                signal.signal(number, lambda number, frame: channel.send("signal", number))
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
