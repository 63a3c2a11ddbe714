"""mypyc refuses some code that mypy accepts, and then `bin/up` and `bin/wheels` cannot compile."""

import ast
import shutil
import subprocess
import sys

import pytest

from tools import wheels
from tools.extensions import compilable

pytestmark = pytest.mark.slow


@pytest.mark.promise("compiled")
@pytest.mark.timeout(1_200)
def test_mypyc_translates_the_hot_modules(tmp_path):
    """The C compiler would take minutes more, so it does not run here."""
    for name in ("zkv", "tools"):
        shutil.copytree(wheels.TREE / name, tmp_path / name, ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(wheels.TREE / "pyproject.toml", tmp_path)
    program = "from tools.extensions import extensions; assert len(extensions('hot')) > 200"
    subprocess.run([sys.executable, "-c", program], cwd=tmp_path, check=True)


@pytest.mark.promise("compiled")
def test_no_compiled_named_tuple_has_a_field_of_type_object():
    """mypyc translates such a class, but the import of its module raises KeyError. `Any` works."""
    fields = [
        f"{file}: {node.name}.{field.target.id}"
        for file in compilable(wheels.TREE, everything=True)
        for node in ast.walk(ast.parse((wheels.TREE / file).read_text()))
        if isinstance(node, ast.ClassDef) and "NamedTuple" in map(ast.unparse, node.bases)
        for field in node.body
        if isinstance(field, ast.AnnAssign) and ast.unparse(field.annotation) == "object"
    ]
    assert fields == []
