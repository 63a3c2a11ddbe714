"""Builds compiled wheels of zkv, one for each Python.

    bin/wheels [PYTHON...]                            # default: each Python from 3.14 on that is on the PATH

The wheels and a pure Python one go to dist/. The build number in the name of a compiled wheel is a checksum of its
sources. So a checkout with other sources does not use it. For a release, `cibuildwheel` builds the wheels of all
platforms, with the settings in pyproject.toml.
"""

import hashlib
import os
import shutil
import subprocess
import sys
import sysconfig
import zipfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

TREE = Path(__file__).parents[1]
PIP = ("-m", "pip", "--quiet", "--disable-pip-version-check")
_BUILD_FILES = ("pyproject.toml", "setup.py", "README.md", "LICENSE", "tools/__init__.py", "tools/extensions.py")
# A seed of the simulator gives the same run with and without compilation.
_TRACES = """
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.run import simulate
for plan in (Plan(), Plan(elastic=True, coordinators=3)):
    report = simulate(1, plan)
    print(report.result, report.trace, *report.failures)
"""


def build_number(tree: Path = TREE) -> str:
    """A checksum of the package, the list of compiled modules and the optimization. It must begin with a digit."""
    checksum = hashlib.sha256(os.environ.get("ZKV_COMPILE_LEVEL", "").encode())
    package = [path for path in (tree / "zkv").rglob("*") if path.is_file() and "__pycache__" not in path.parts]
    for path in [*sorted(package), tree / "tools/extensions.py"]:
        checksum.update(f"{path.relative_to(tree)}\0".encode() + path.read_bytes())
    return str(int.from_bytes(checksum.digest()[:6], "big"))


def wheel_pattern(tree: Path = TREE) -> str:
    """The name, without `.whl`, of a wheel for these sources, this Python and this platform."""
    version = f"cp{sys.version_info.major}{sys.version_info.minor}"
    platform = sysconfig.get_platform().replace("-", "_").replace(".", "_")
    return f"zkv-*-{build_number(tree)}-{version}-{version}{sys.abiflags}-{platform}"


def compiled_wheel(python: str, folder: Path, *, scope: str = "hot", tree: Path = TREE) -> Path:
    """Build a wheel in `folder`, from a copy of the tree in `folder/source`. Raises CalledProcessError.

    `python` has the packages of the extra `compile`. `scope`: see `tools/extensions.py`.
    """
    source = folder / "source"
    shutil.copytree(tree / "zkv", source / "zkv", ignore=shutil.ignore_patterns("__pycache__"))
    (source / "tools").mkdir()
    for name in _BUILD_FILES:
        shutil.copy(tree / name, source / name)
    number = build_number(source)
    options = ("--no-deps", "--no-build-isolation", f"--config-settings=--build-option=--build-number={number}")
    command = (python, *PIP, "wheel", *options, "--wheel-dir", str(folder), str(source))
    subprocess.run(command, cwd=source, check=True, env=os.environ | {"ZKV_COMPILE": scope})
    return next(folder.glob(f"zkv-*-{number}-*.whl"))


def checked_build(python: str, folder: Path, *, scope: str = "hot", tree: Path = TREE) -> Path:
    """As `compiled_wheel`, and unpack the wheel to `folder/unpacked`. Exits if the simulator runs differently there."""
    wheel = compiled_wheel(python, folder, scope=scope, tree=tree)
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(folder / "unpacked")
    with ThreadPoolExecutor() as pool:
        compiled, interpreted = pool.map(traces, [python] * 2, [folder / "unpacked", folder / "source"])
    if compiled != interpreted:
        raise SystemExit(f"the simulator runs differently\nwith compilation:\n{compiled}and without:\n{interpreted}")
    return wheel


def remove_earlier_build() -> None:
    """setuptools would add modules that have been deleted since."""
    for folder in (TREE / "build").glob("lib*"):
        shutil.rmtree(folder)


def environment_of(folder: Path) -> dict[str, str]:
    """The environment of a process that imports zkv from `folder`."""
    path = os.pathsep.join(filter(None, [str(folder), os.environ.get("PYTHONPATH")]))
    return os.environ | {"PYTHONPATH": path, "PYTHONSAFEPATH": "1"}


def traces(python: str, folder: Path) -> str:
    """The results of some runs of the simulator, with zkv from `folder`."""
    environment = environment_of(folder) | {"PYTHONHASHSEED": "0"}
    command = [python, "-c", _TRACES]
    return subprocess.run(command, env=environment, check=True, text=True, stdout=subprocess.PIPE).stdout


def build(python: str, dist: Path) -> None:
    """Build a compiled wheel for one Python and compare runs of the simulator. Raises CalledProcessError."""
    print(f"compiling for {python}", flush=True)
    folder = TREE / "build/wheels" / Path(python).name
    shutil.rmtree(folder, ignore_errors=True)
    subprocess.run((python, "-m", "venv", folder / "venv"), check=True)
    own = str(folder / "venv/bin/python")
    subprocess.run((own, *PIP, "install", "--only-binary", ":all:", f"{TREE}[compile]"), check=True)
    shutil.copy(checked_build(own, folder), dist)
    shutil.rmtree(folder)


def main(pythons: list[str]) -> int:
    """Build the wheels. Returns 1 if one failed."""
    dist = TREE / "dist"
    dist.mkdir(exist_ok=True)
    failed = []
    for python in pythons:
        try:
            build(python, dist)
        except OSError, subprocess.CalledProcessError:
            failed.append(python)
    remove_earlier_build()
    subprocess.run((sys.executable, *PIP, "wheel", "--no-deps", "--wheel-dir", str(dist), str(TREE)), check=True)
    print(*sorted(path.name for path in dist.glob("*.whl")), sep="\n")
    if failed:
        print(f"no compiled wheel for {', '.join(failed)}: see the messages above", file=sys.stderr)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
