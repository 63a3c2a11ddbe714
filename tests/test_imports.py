"""Every module can be imported. `bin/test-newest` runs this on the newest Python."""

import pkgutil
import subprocess
import sys
from importlib import import_module

import zkv

# These are not installed everywhere.
OPTIONAL = {"rocksdict", "xxhash", "matplotlib", "redis", "grpc", "obstore", "django", "django_tasks"}


def missing_package(module: str) -> str | None:
    """Import the module. Return the name of a missing package that it needs, if any."""
    try:
        import_module(module)
    except ModuleNotFoundError as error:
        return error.name
    return None


def test_every_module_imports() -> None:
    modules = [module.name for module in pkgutil.walk_packages(zkv.__path__, "zkv.")]
    assert len(modules) > 100
    assert {missing_package(module) for module in modules} <= {None, *OPTIONAL}


def test_import_on_windows_says_what_to_do() -> None:
    code = "import sys; sys.platform = 'win32'; import zkv"
    process = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    line = "ImportError: zkv runs on Linux and macOS; on Windows, install it in the Windows Subsystem for Linux"
    assert process.stderr.splitlines()[-1] == line
