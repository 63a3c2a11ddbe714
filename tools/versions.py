"""Tests zkv in a new environment, with other versions of its dependencies. `bin/test-versions` runs this."""

import json
import os
import subprocess
import sys
import tomllib
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

_ROOT: Final = Path(__file__).parent.parent
_FRAMEWORKS: Final = ("fastapi[standard]", "litestar", "Django")
_TEST_TOOLS: Final = ("pytest", "pytest-timeout", "hypothesis", "pydantic")
_FIRST_STEPS: Final = "tests/cli/test_up.py::test_installed_command_runs_up_put_and_worker"


def lowest_requirements() -> list[str]:
    """Return each dependency of zkv, pinned to its lower bound."""
    project = tomllib.loads((_ROOT / "pyproject.toml").read_text())["project"]
    return [line.replace(">=", "==", 1) for line in project["dependencies"]]


def _install(python: str, *requirements: str) -> dict[str, str]:
    """Install the requirements, and return the versions of all packages of the environment."""
    pip = [python, "-m", "pip", "--disable-pip-version-check"]
    subprocess.run([*pip, "install", "--quiet", "--no-compile", "--prefer-binary", *requirements], check=True)
    return {one["name"]: one["version"] for one in json.loads(subprocess.check_output([*pip, "list", "--format=json"]))}


def _install_beside_frameworks(python: str) -> dict[str, str]:
    """Install the frameworks and then zkv. Exits if zkv has changed the version of any of their packages."""
    before = _install(python, *_FRAMEWORKS)
    after = _install(python, str(_ROOT), *_TEST_TOOLS)
    if changed := [f"{name} {old} to {after.get(name)}" for name, old in before.items() if after.get(name) != old]:
        sys.exit(f"installing zkv has changed {', '.join(changed)}")
    return after


def main(kind: str = "", *tests: str) -> int:
    """Make the environment, run the tests in it, and return their exit code."""
    if kind not in ("lowest", "newest", "frameworks"):
        sys.exit("usage: bin/test-versions lowest|newest|frameworks [ARGUMENTS OF PYTEST]")
    with TemporaryDirectory(prefix="zkv-versions-") as directory:
        subprocess.run([sys.executable, "-m", "venv", directory], check=True)
        python = f"{directory}/bin/python"
        if kind == "frameworks":
            versions = _install_beside_frameworks(python)
            runs = [["-m", "", _FIRST_STEPS]]
        else:
            versions = _install(python, f"{_ROOT}[test]", *(lowest_requirements() if kind == "lowest" else ()))
            quick = ["-p", "tests.suites.plugin", "--suite", "quick", "-m", "", "-n", "auto", "--dist", "loadfile"]
            runs = [["-m", "", "tests/cli"], quick]
        print(", ".join(f"{name} {version}" for name, version in versions.items()), flush=True)
        environment = os.environ | {"PATH": f"{directory}/bin{os.pathsep}{os.environ['PATH']}"}
        commands = [[python, "-m", "pytest", *arguments] for arguments in ([list(tests)] if tests else runs)]
        statuses = [subprocess.call(command, cwd=_ROOT, env=environment) for command in commands]
    return int(any(statuses))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
