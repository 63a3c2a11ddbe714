"""A module that the supervisor can import, and that ends each runner by a signal."""

import signal
import sys

if sys.argv[0].endswith("runner.py"):
    signal.raise_signal(signal.SIGKILL)


def never(value: object) -> None: ...
