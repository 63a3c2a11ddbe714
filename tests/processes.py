"""Checks for processes of the system, and their environment."""

import os


def is_running(pid: int) -> bool:
    """Whether a process with this id exists, including zombies. For -N: any process of the process group N."""
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


def importing_from_cwd(**variables: str) -> dict[str, str]:
    """The environment of a Python that must import from its working directory, which a compiled build turns off."""
    return os.environ | {"PYTHONSAFEPATH": ""} | variables
