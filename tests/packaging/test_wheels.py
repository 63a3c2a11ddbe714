"""Compiled wheels: which sources can be compiled, and that the compiled build passes the conformance tests."""

import ast
import importlib
import re
import subprocess
import sys
from functools import cache

import msgspec
import pytest

from tools import wheels
from tools.extensions import HOT_IN_REDIS, compilable
from tools.with_build import missing_for_compiler


@cache
def all_compilable():
    return compilable(wheels.TREE, everything=True)


@pytest.mark.release
def test_compiled_modules_override_no_method_of_a_built_in_collection():
    """Compiled code calls the methods of `dict`, `list` and `set` directly. So replicas would differ between builds."""
    names = [name.removesuffix(".py").replace("/", ".") for name in all_compilable()]
    assert len(names) > 200
    assert {"zkv.core.raft.replica", "zkv.core.node.node"} <= set(names)
    classes = [one for name in names for one in vars(importlib.import_module(name)).values() if isinstance(one, type)]
    assert [one for one in classes if issubclass(one, dict | list | set) and one.__module__ in names] == []


def test_no_message_is_compiled():
    """mypyc drops the options of such a class, its tag among them."""
    files = all_compilable()
    modules = [importlib.import_module(name.removesuffix(".py").replace("/", ".")) for name in files]
    classes = [one for module in modules for one in vars(module).values() if isinstance(one, type)]
    names = {module.__name__ for module in modules}
    assert {one for one in classes if issubclass(one, msgspec.Struct) and one.__module__ in names} == set()


def test_no_compiled_exception_inherits_from_an_interpreted_one():
    """Before Python 3.12, mypyc puts its weak references and its attributes in one place, and the collector crashes."""
    names = {name.removesuffix(".py").replace("/", ".") for name in all_compilable()}
    classes = [one for name in names for one in vars(importlib.import_module(name)).values() if isinstance(one, type)]
    errors = {one for one in classes if issubclass(one, BaseException) and one.__module__ in names}
    assert {one for one in errors if one.__base__.__module__ not in {*names, "builtins"}} == set()


def test_no_compiled_coroutine_or_generator_waits_while_it_handles_an_exception():
    """mypyc leaves the exception in the state of the thread, and a `finally` block that waits raises any from there."""
    found, waits = [], (ast.Await, ast.AsyncWith, ast.AsyncFor, ast.Yield, ast.YieldFrom)
    for name in all_compilable():
        text = (wheels.TREE / name).read_text()
        if "async def" not in text and "yield" not in text:
            continue
        tries = [one for one in ast.walk(ast.parse(text)) if isinstance(one, ast.Try)]
        inside = [node for one in tries for block in (*one.handlers, *one.finalbody) for node in ast.walk(block)]
        found += [f"{name}:{one.lineno}" for one in inside if isinstance(one, waits)]
    assert found == []


def test_no_compiled_module_reads_frames():
    """Compiled functions have no frames, so such a module would take another function for its caller."""
    reads_frames = re.compile(r"\b(_getframe|currentframe|f_back)\b")
    assert [name for name in all_compilable() if reads_frames.search((wheels.TREE / name).read_text())] == []


def test_no_compiled_class_is_declared_as_weakly_referenced():
    """A weak reference to an instance of a compiled class raises TypeError."""
    weak = re.compile(r"\b(?:ref|WeakSet|WeakKeyDictionary)\[([\w |]+)|\bWeakValueDictionary\[\w+, ([\w |]+)")
    compiled = {name.removesuffix(".py").replace("/", ".") for name in all_compilable()}
    found = {}
    for path in (wheels.TREE / "zkv").rglob("*.py"):
        text = path.read_text()
        for types in weak.findall(text) if "weakref" in text else ():
            module = importlib.import_module(".".join(path.relative_to(wheels.TREE).with_suffix("").parts))
            classes = [vars(module).get(name) for name in re.findall(r"\w+", " ".join(types))]
            found |= {one.__name__: one.__module__ for one in classes if isinstance(one, type)}
    assert "TransactionBuffer" in found
    assert [name for name, module in found.items() if module in compiled] == []


def test_hot_modules_are_compiled():
    """One interpreted heir of a class silently takes the module of that class, and its other heirs, off the list."""
    hot = {"core/client/request", "core/client/router", "core/client/shortcut", "core/client/cache/read_cache"}
    hot |= {
        "client/io/async_io",
        "client/future",
        "client/io/lanes",
        "core/node/shortcuts",
        "core/node/turn",
        "core/raft/replica",
        "wire/codec",
    }
    hot |= {f"gateway/redis/{name}" for name in HOT_IN_REDIS}
    assert {f"zkv/{name}.py" for name in hot} - set(compilable(wheels.TREE)) == set()


@pytest.fixture(scope="module")
def compiled_build():
    if missing := missing_for_compiler():
        pytest.skip(f"needs {missing}")
    subprocess.run([wheels.TREE / "bin/compile", "--hot"], check=True)
    is_compiled = "from zkv.lab.bench.peers.zkv_builds import is_compiled; assert is_compiled()"
    subprocess.run([wheels.TREE / "bin/with-build", "--required", sys.executable, "-c", is_compiled], check=True)


@pytest.mark.release
@pytest.mark.timeout(1_800)
@pytest.mark.usefixtures("compiled_build")
@pytest.mark.parametrize(
    "suite",
    ["core", "conformance", "scenarios", "client", "documents/store", "gateway/redis", "gateway/mongo", "gateway/http"],
)
def test_compiled_build_passes(suite):
    subprocess.run([wheels.TREE / "bin/test", "--compiled", f"tests/{suite}", "-p", "no:cacheprovider"], check=True)
