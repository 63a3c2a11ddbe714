"""What the command lines of the benchmarks share."""

import argparse
from collections.abc import Collection


def names(known: Collection[str], text: str) -> list[str]:
    """Parse a list of known names with commas between them."""
    chosen = text.split(",")
    if not all(name in known for name in chosen):
        raise argparse.ArgumentTypeError(f"choose from {', '.join(known)}")
    return chosen
