"""In a user's project, pytest rewrites the user's assertions, but not the modules of zkv."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

import zkv

pytestmark = [pytest.mark.slow, pytest.mark.interpreted]  # a compiled build has a library outside the package

TEST = """
import sys

import zkv.client.async_app


def test_modules(pytestconfig):
    rewritten = {name for name, module in sys.modules.items() if "@pytest_ar" in getattr(module, "__dict__", ())}
    assert __name__ in rewritten
    assert {name for name in rewritten if name.startswith("zkv.") and not name.startswith("zkv.testing")} == set()
    assert pytestconfig.pluginmanager.has_plugin("zkv-clusters") == %r
"""


def install_as_wheel(directory: Path) -> None:
    """Give the directory the package, and the metadata by which pytest finds the plugin and the files of a wheel."""
    metadata = directory / "zkv-0.dist-info"
    metadata.mkdir(parents=True)
    (directory / "zkv").symlink_to(Path(zkv.__file__).parent)
    (metadata / "METADATA").write_text("Metadata-Version: 2.1\nName: zkv\nVersion: 0\n")
    (metadata / "RECORD").write_text("zkv/__init__.py,,\n")
    (metadata / "entry_points.txt").write_text("[pytest11]\nzkv = zkv.testing.fixtures\n")


@pytest.mark.parametrize(
    ("as_wheel", "options", "has_fixtures"),
    [
        (False, "", True),
        (True, "", True),
        (True, "-p no:zkv", False),
        (True, "-p no:zkv -p zkv.testing.fixtures", True),
        (True, "--disable-plugin-autoload -p zkv.testing.fixtures", True),
    ],
)
def test_client_is_not_rewritten(tmp_path: Path, as_wheel: bool, options: str, has_fixtures: bool) -> None:
    (tmp_path / "test_application.py").write_text(TEST % has_fixtures)
    environment = dict(os.environ)
    if as_wheel:
        install_as_wheel(tmp_path / "packages")
        environment["PYTHONPATH"] = str(tmp_path / "packages")
    words = [sys.executable, "-m", "pytest", "-W", "error", *options.split(), "test_application.py"]
    subprocess.run(words, cwd=tmp_path, env=environment, check=True)
