"""Compiled wheels: which sources can be compiled, and which wheel a checkout uses."""

import importlib
import sysconfig
import zipfile

import pytest

from tools import wheels
from tools.extensions import compilable


@pytest.mark.release
def test_compiled_modules_override_no_method_of_a_built_in_collection():
    """Compiled code calls the methods of `dict`, `list` and `set` directly. So replicas would differ between builds."""
    names = [name.removesuffix(".py").replace("/", ".") for name in compilable(wheels.TREE, everything=True)]
    assert len(names) > 200
    assert {"zkv.core.raft.replica", "zkv.core.node.node"} <= set(names)
    classes = [one for name in names for one in vars(importlib.import_module(name)).values() if isinstance(one, type)]
    assert [one for one in classes if issubclass(one, dict | list | set) and one.__module__ in names] == []


def test_wheel_of_other_sources_is_ignored(tmp_path):
    platform = sysconfig.get_platform().replace("-", "_").replace(".", "_")
    version = "cp" + sysconfig.get_config_var("py_version_nodot")
    tail = f"{version}-{version}-{platform}.whl"
    (tmp_path / f"zkv-0.3.0-123-{tail}").touch()
    assert wheels.matching_wheel(tmp_path) is None
    own = tmp_path / f"zkv-0.3.0-{wheels.build_number()}-{tail}"
    own.touch()
    assert wheels.matching_wheel(tmp_path) == own


def test_wheel_is_unpacked_once_and_replaces_earlier_ones(tmp_path):
    folder = tmp_path / "unpacked"
    for number in (1, 2, 2):
        wheel = tmp_path / f"zkv-{number}.whl"
        with zipfile.ZipFile(wheel, "w") as archive:
            archive.writestr("zkv/__init__.py", "")
        target = wheels.unpacked(wheel, folder)
        assert [path.name for path in folder.iterdir()] == [target.name] == [f"zkv-{number}"]
        assert (target / "zkv/__init__.py").exists()
