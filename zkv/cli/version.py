"""`zkv --version`. It has a module of its own, because importing typer takes longer than all else that it does."""

from zkv import __version__


def print_version() -> None:
    """Print the name and the version of the program."""
    print(f"zkv {__version__}")
