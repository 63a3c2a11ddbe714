"""Public test data lies beside the project. Tests skip where it is missing."""

from pathlib import Path

SHARED = Path(__file__).parents[2] / "shared"
