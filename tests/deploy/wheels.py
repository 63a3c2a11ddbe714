"""Builds wheels of zkv, and gathers those of its dependencies, for hosts that reach no package index."""

import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]
PROJECT_FILES = ("pyproject.toml", "setup.py", "README.md", "LICENSE")
_KEPT = ROOT / "build/host-wheels"  # of dependencies, since a search of the index can take a minute


def present_source(directory: Path) -> Path:
    """Copy this project into `directory`, so that a build leaves nothing in the checkout."""
    shutil.copytree(ROOT / "zkv", directory / "zkv", ignore=shutil.ignore_patterns("__pycache__", "*.so"))
    for name in PROJECT_FILES:
        shutil.copy(ROOT / name, directory)
    return directory


def gather_wheels(source: Path, extra: str, wheels: Path) -> str:
    """Add the project's wheel, and all that it needs with this extra, to `wheels`. Return its URL on a host."""
    dist = source / "dist"
    command = [sys.executable, "-m", "pip", "wheel", "-qq", "--disable-pip-version-check", "--no-build-isolation"]
    command += [f"--wheel-dir={dist}", f"{source}[{extra}]"]
    if subprocess.run([*command, "--no-index", f"--find-links={_KEPT}"], capture_output=True, check=False).returncode:
        subprocess.run(command, check=True)
        shutil.copytree(dist, _KEPT, ignore=shutil.ignore_patterns("zkv-*"), dirs_exist_ok=True)
    shutil.copytree(dist, wheels, dirs_exist_ok=True)
    (built,) = dist.glob("zkv-*")
    return f"file:///image/wheels/{built.name}"
