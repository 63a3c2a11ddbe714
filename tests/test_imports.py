"""Every module can be imported. `bin/test-newest` runs this on the newest Python."""

import pkgutil
import subprocess
import symtable
import sys
from importlib import import_module
from pathlib import Path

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


def test_no_package_has_a_name_that_is_also_one_of_its_modules() -> None:
    """With lazy imports, the module would be loaded later, and replace the other value."""
    clashes = []
    for file in Path(zkv.__file__).parent.rglob("__init__.py"):
        modules = {module.name for module in pkgutil.iter_modules([file.parent])}
        names = symtable.symtable(file.read_text(), str(file), "exec").get_identifiers()
        clashes += [f"{file.parent.name}.{name}" for name in modules.intersection(names)]
    assert clashes == ["django.framework"]  # this name is the module itself
