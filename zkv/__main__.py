"""Entry point of `zkv` and `python -m zkv`. Ctrl-C and SIGTERM are handled from the first import on."""

import atexit
import gc
import os
import signal
import sys
import threading
from types import FrameType

from zkv.cli.spellings import respelled
from zkv.cli.version import print_version

_INTERRUPTED = 130  # exit status that shells report for SIGINT
_TERMINATED = 143  # likewise for SIGTERM
_REPEAT_S = 0.02  # the delay before a discarded interrupt is raised again
_START_OBJECTS = 200_000  # more than the imports of a short command create


def main() -> None:
    """Run the command line and exit with its status."""
    line = respelled(sys.argv[1:])
    if line.words == ["--version"]:
        print_version()
        return
    if os.getpid() == 1:  # in a container, where the system ignores each signal that has no handler
        signal.signal(signal.SIGTERM, lambda number, frame: os._exit(_TERMINATED))
    if line.name in ("node", "coordinator", "gateway"):  # a reload during the start must not end a server
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
    if line.name == "bench":  # as after Ctrl-C, it ends its load processes and drops its table
        signal.signal(signal.SIGTERM, signal.default_int_handler)
    if line.name not in ("worker", "migrate", "sql") and hasattr(sys, "set_lazy_imports"):
        sys.set_lazy_imports("normal")  # the others run no code of users, and a gateway's imports declare its commands
    _skip_collections_of_modules()
    try:
        sys.exit(_run_command())
    except KeyboardInterrupt:
        sys.exit(_INTERRUPTED)


def _skip_collections_of_modules() -> None:
    """Put off the first garbage collection, and omit the last. They take a fifth of the time of a short command."""
    usual = gc.get_threshold()

    def restore(_phase: str, _counts: object) -> None:
        gc.callbacks.remove(restore)
        if gc.get_threshold()[0] == _START_OBJECTS:
            gc.set_threshold(*usual)

    gc.set_threshold(_START_OBJECTS)
    gc.callbacks.append(restore)
    atexit.register(gc.freeze)  # `import_whole` undoes this for the code of users


def _run_command() -> int:
    """Run the command so that no interrupt is lost, and return its exit status."""
    previous_hook, sys.unraisablehook = sys.unraisablehook, _keep_interrupt
    try:
        from zkv.cli.main import run  # slow import, here so that Ctrl-C is handled

        return run(sys.argv[1:])
    finally:
        sys.unraisablehook = previous_hook
        if signal.getsignal(signal.SIGALRM) is _interrupt_again:  # the command has ended anyway
            signal.setitimer(signal.ITIMER_REAL, 0)


def _keep_interrupt(discarded: "sys.UnraisableHookArgs") -> None:
    """Raise a KeyboardInterrupt again that Python has discarded because the signal arrived during a finalizer.

    An exception of this hook is discarded too, so the signal of a timer raises it after the hook has returned.
    """
    if issubclass(discarded.exc_type, KeyboardInterrupt) and threading.current_thread() is threading.main_thread():
        signal.signal(signal.SIGALRM, _interrupt_again)
        signal.setitimer(signal.ITIMER_REAL, _REPEAT_S, _REPEAT_S)
    else:
        sys.__unraisablehook__(discarded)


def _interrupt_again(number: int, frame: FrameType | None) -> None:
    """Stop the timer and raise KeyboardInterrupt. If `_keep_interrupt` still runs, leave that to the next signal."""
    del number
    while frame is not None:
        if frame.f_code is _keep_interrupt.__code__:
            return
        frame = frame.f_back
    signal.setitimer(signal.ITIMER_REAL, 0)
    raise KeyboardInterrupt


if __name__ == "__main__":
    main()
