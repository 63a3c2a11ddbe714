"""Builds wheels of zkv, and gathers those of its dependencies, for hosts that reach no package index."""

import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]
PROJECT_FILES = ("pyproject.toml", "setup.py", "README.md", "LICENSE")


def present_source(directory: Path) -> Path:
    """Copy this project into `directory`, so that a build leaves nothing in the checkout."""
    shutil.copytree(ROOT / "zkv", directory / "zkv", ignore=shutil.ignore_patterns("__pycache__", "*.so"))
    for name in PROJECT_FILES:
        shutil.copy(ROOT / name, directory)
    return directory


def gather_wheels(source: Path, extra: str, wheels: Path) -> str:
    """Add the project's wheel, and all that it needs with this extra, to `wheels`. Return its URL on a host."""
    before = set(wheels.glob("zkv-*"))
    options = ["--quiet", "--disable-pip-version-check", "--wheel-dir", str(wheels)]
    subprocess.run([sys.executable, "-m", "pip", "wheel", *options, f"{source}[{extra}]"], check=True)
    (built,) = set(wheels.glob("zkv-*")) - before
    return f"file:///image/wheels/{built.name}"
