"""Entry point of `zkv` and `python -m zkv`. Ctrl-C and SIGTERM are handled from the first import on."""

import os
import signal
import sys
from types import FrameType

from zkv.cli.version import print_version

_INTERRUPTED = 130  # exit status that shells report for SIGINT
_TERMINATED = 143  # likewise for SIGTERM


def main() -> None:
    """Run the command line and exit with its status."""
    if sys.argv[1:] == ["--version"]:
        print_version()
        return
    if os.getpid() == 1:  # in a container, where the system ignores each signal that has no handler
        signal.signal(signal.SIGTERM, lambda number, frame: os._exit(_TERMINATED))
    if sys.argv[1:2] in (["node"], ["coordinator"], ["gateway"]):  # a reload during the start must not end a server
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
    if sys.argv[1:2] == ["bench"]:  # as after Ctrl-C, it ends its load processes and drops its table
        signal.signal(signal.SIGTERM, signal.default_int_handler)
    previous_hook, sys.unraisablehook = sys.unraisablehook, _keep_interrupt
    try:
        from zkv.cli.main import run  # slow import, inside `try` so that Ctrl-C is handled

        sys.exit(run(sys.argv[1:]))
    except KeyboardInterrupt:
        sys.exit(_INTERRUPTED)
    finally:
        sys.unraisablehook = previous_hook


def _keep_interrupt(discarded: "sys.UnraisableHookArgs") -> None:
    """Raise a KeyboardInterrupt again that Python has discarded because the signal arrived during a finalizer.

    An exception of this hook is discarded too, so a profile function raises it after the hook has returned.
    """
    if issubclass(discarded.exc_type, KeyboardInterrupt):
        sys.setprofile(_interrupt)
    else:
        sys.__unraisablehook__(discarded)


def _interrupt(frame: FrameType, event: str, argument: object) -> None:
    """Raise where a signal handler could run. Python removes a profile function that has raised."""
    if event in ("call", "c_return") and frame.f_code is not _keep_interrupt.__code__:
        raise KeyboardInterrupt


if __name__ == "__main__":
    main()
