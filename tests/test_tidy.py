"""Style rules that a program can check. Existing exceptions are listed below and may not grow.

A test fails if an exception is no longer needed, so the lists can only shrink.
"""

import ast
import functools
import inspect
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import get_args

import msgspec

from zkv.cli.main import COMMANDS
from zkv.core.message import Message
from zkv.core.shard.commands import Reason
from zkv.gateway.service import PROTOCOLS, module_of
from zkv.wire import codec

ROOT = Path(__file__).parents[1]
CODE = sorted((ROOT / "zkv").rglob("*.py"))
TESTS = sorted((ROOT / "tests").rglob("*.py"))

FILE_LINES_MAX = 500  # of code: without docstrings, comments and blank lines
FUNCTION_LINES_MAX = 70
NESTING_MAX = 3

# Files above FILE_LINES_MAX, with their own maximum.
LARGE_FILES: dict[str, int] = {
    "zkv/core/raft/replica.py": 575,  # one state machine: the roles of Raft share terms, votes and log
}
DEEP_FUNCTIONS = {
    "zkv/core/placement/table_placement.py:_chain_of_handovers": 5,
    "zkv/testing/checkers/linearizability.py:_enabled": 4,
}

# Top level of a process, of a simulation or of a script: every error ends it and is reported as its result.
TOP_LEVEL = {"zkv/server/run.py", "zkv/lab/sim/run.py", "zkv/gateway/redis/commands/scripts/worker_handles.py"}
# The paused coroutine raises the error again.
TOP_LEVEL |= {"zkv/gateway/redis/protocol/pauses.py"}
# Top level of a client's command: every error becomes its reply and a line of the log.
TOP_LEVEL |= {f"zkv/gateway/{folder}/connection.py" for folder in ("connections", "http", "mongo", "redis/server")}
TOP_LEVEL |= {"zkv/gateway/redis/server/command_queue.py"}
# Top level of a run of Redis commands: the error is raised again if the rows of the run were current.
TOP_LEVEL |= {"zkv/gateway/redis/engine/attempts.py"}
# Top level of a task of a gateway: the commands that wait for it get the error, or it is logged.
TOP_LEVEL |= {
    "zkv/gateway/background.py",
    "zkv/gateway/redis/engine/key_queues.py",
    "zkv/gateway/redis/cluster/pubsub_relay.py",
}
# Top level of the thread of temporary files: the query that waits for the call gets the error.
TOP_LEVEL |= {"zkv/gateway/threaded_files.py"}
# Top level of the thread of a report: the caller that waits for it gets the error.
TOP_LEVEL |= {"zkv/client/reports/threads.py"}
# Top level of a job: every error becomes the ending of its attempt.
TOP_LEVEL |= {"zkv/worker/attempt.py"}

# Modules that are started by name (a console script, `python -m`, an entry point of pytest) and not imported.
ENTRY_POINTS = {
    "zkv.__main__",
    "zkv.backup.failed_service",
    "zkv.core.protocol.features",  # a table that only comments cite, while no feature needs a comparison
    "zkv.deploy.first_user",
    "zkv.server.restarter",
    "zkv.gateway.redis.commands.scripts.worker_main",
    "zkv.lab.bench.load_worker",
    "zkv.testing.fixtures",
}

_NESTS = (ast.If, ast.For, ast.AsyncFor, ast.While, ast.With, ast.AsyncWith, ast.Try, ast.Match)
_NEW_SCOPES = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)
_BROAD = {"Exception", "BaseException"}
_BANNED_MODULES = {"utils", "util", "helpers", "helper", "common", "misc", "base", "manager", "managers"}


def short(path: Path) -> str:
    return path.relative_to(ROOT).as_posix()


@functools.cache
def tree(path: Path) -> ast.Module:
    return ast.parse(path.read_text())


@functools.cache
def nodes_of(path: Path) -> list[ast.AST]:
    """Return the nodes of the module outside of expressions, which are most of a tree and contain no statement."""
    nodes: list[ast.AST] = [tree(path)]
    for node in nodes:
        nodes += [child for child in ast.iter_child_nodes(node) if not isinstance(child, ast.expr)]
    return nodes


def functions(path: Path) -> Iterator[tuple[str, ast.FunctionDef | ast.AsyncFunctionDef]]:
    for node in nodes_of(path):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield f"{short(path)}:{node.name}", node


def depth(node: ast.AST) -> int:
    """Return the nesting depth of statements. `elif` counts like its `if`; inner functions do not count."""
    maximum = 0
    for field, value in ast.iter_fields(node):
        for child in value if isinstance(value, list) else [value]:
            if not isinstance(child, ast.AST) or isinstance(child, (ast.expr, *_NEW_SCOPES)):
                continue
            chained = isinstance(node, ast.If) and field == "orelse" and isinstance(child, ast.If)
            maximum = max(maximum, depth(child) + (isinstance(child, _NESTS) and not chained))
    return maximum


def lines_without_docstring(node: ast.FunctionDef | ast.AsyncFunctionDef) -> int:
    assert node.end_lineno is not None
    doc = node.body[0] if ast.get_docstring(node) is not None else None
    doc_lines = doc.end_lineno - doc.lineno + 1 if doc is not None and doc.end_lineno is not None else 0
    return node.end_lineno - node.lineno + 1 - doc_lines


def lines_of_code(path: Path) -> int:
    lines = enumerate(path.read_text().splitlines(), 1)
    code = {number for number, line in lines if line.strip() and not line.lstrip().startswith("#")}
    for node in nodes_of(path):
        if isinstance(node, (ast.Module, *_NEW_SCOPES)) and ast.get_docstring(node) is not None:
            doc = node.body[0]
            assert doc.end_lineno is not None
            code -= set(range(doc.lineno, doc.end_lineno + 1))
    return len(code)


def test_file_length_is_bounded() -> None:
    sizes = {short(path): lines_of_code(path) for path in CODE}
    large = {name: size for name, size in sizes.items() if size > LARGE_FILES.get(name, FILE_LINES_MAX)}
    assert large == {}, "split the file by subject, or add it to LARGE_FILES with the reason"
    assert [name for name in LARGE_FILES if sizes.get(name, 0) <= FILE_LINES_MAX] == [], "remove the entry"


def test_function_length_is_bounded() -> None:
    long = {name: lines_without_docstring(node) for path in CODE for name, node in functions(path)}
    assert {name: size for name, size in long.items() if size > FUNCTION_LINES_MAX} == {}


def test_function_nesting_is_bounded() -> None:
    deep = {name: levels for path in CODE for name, node in functions(path) if (levels := depth(node)) > NESTING_MAX}
    assert {name: levels for name, levels in deep.items() if levels > DEEP_FUNCTIONS.get(name, 0)} == {}
    assert [name for name in DEEP_FUNCTIONS if name not in deep] == [], "remove the entry"


def test_public_definitions_have_docstrings() -> None:
    undocumented = []
    for path in CODE:
        module = tree(path)
        if module.body and ast.get_docstring(module) is None:
            undocumented.append(short(path))
        public = [node for node in module.body if isinstance(node, ast.FunctionDef | ast.ClassDef)]
        undocumented += [
            f"{short(path)}:{node.name}"
            for node in public
            if not node.name.startswith("_") and ast.get_docstring(node) is None
        ]
    assert undocumented == []


def test_broad_except_reraises() -> None:
    """A broad handler may clean up, but must not hide the error."""
    swallowing = []
    for path in CODE:
        for node in nodes_of(path):
            if not isinstance(node, ast.ExceptHandler):
                continue
            broad = node.type is None or (isinstance(node.type, ast.Name) and node.type.id in _BROAD)
            if broad and not isinstance(node.body[-1], ast.Raise) and short(path) not in TOP_LEVEL:
                swallowing.append(f"{short(path)}:{node.lineno}")
    assert swallowing == []


@functools.cache
def sets(path: Path) -> set[str]:
    """Return the arguments, attributes and names that the module annotates as sets."""
    nodes = nodes_of(path)
    declared = {node.arg: node.annotation for node in nodes if isinstance(node, ast.arg) and node.annotation}
    declared |= {ast.unparse(node.target): node.annotation for node in nodes if isinstance(node, ast.AnnAssign)}
    return {name for name, kind in declared.items() if re.match(r"(frozen)?set\[", ast.unparse(kind))}


def is_set(node: ast.expr, named: set[str]) -> bool:
    if isinstance(node, ast.BinOp):
        return is_set(node.left, named) or is_set(node.right, named)
    return isinstance(node, ast.Set | ast.SetComp) or ast.unparse(node) in named


def test_core_does_not_iterate_over_sets() -> None:
    """The order of a set differs between processes, so equal seeds of the simulator would give different runs."""
    core = [path for path in CODE if path.is_relative_to(ROOT / "zkv/core")]
    loops = [(path, node) for path in core for node in nodes_of(path) if isinstance(node, ast.For)]
    assert [f"{short(path)}:{loop.lineno}" for path, loop in loops if is_set(loop.iter, sets(path))] == []


def test_type_ignores_give_reason() -> None:
    bare = re.compile(r"# type: ignore\[[^]]*\]\s*$", re.MULTILINE)
    assert [short(path) for path in CODE if bare.search(path.read_text())] == []


def test_module_names_are_specific() -> None:
    assert [short(path) for path in CODE if path.stem in _BANNED_MODULES] == []


def test_tests_do_not_sleep() -> None:
    long_sleep = re.compile(r"\bsleep\((?!0\.0)(0\.[1-9]|[1-9])")
    assert [short(path) for path in TESTS if path != Path(__file__) and long_sleep.search(path.read_text())] == []


def test_no_caller_changes_the_effect_of_an_error_that_others_can_share() -> None:
    changed = re.compile(r'(error|errors\[\d\]|result)\.effect = "(none|done)"')
    assert [short(path) for path in CODE if changed.search(path.read_text())] == [], "use `with_effect`"


def test_every_module_is_imported() -> None:
    imported = {f"zkv.cli.{command.module}" for command in COMMANDS.values()}  # imported on demand
    imported |= {*map(module_of, PROTOCOLS)}  # as well
    for path in CODE:
        for node in nodes_of(path):
            if isinstance(node, ast.Import):
                imported |= {alias.name for alias in node.names}
            elif isinstance(node, ast.ImportFrom) and node.module is not None:
                imported |= {node.module, *(f"{node.module}.{alias.name}" for alias in node.names)}
    files = [path.relative_to(ROOT).with_suffix("") for path in CODE if not path.stem.startswith("__")]
    modules = {".".join(path.parts) for path in files}
    assert modules - imported - ENTRY_POINTS == set()


def hidden_types(node: ast.ClassDef) -> set[str]:
    """Return the names that annotations of the class use for a type, although a member of the class has the name."""
    methods = [child for child in node.body if isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef)]
    fields = [child for child in node.body if isinstance(child, ast.AnnAssign)]
    members = {child.name for child in methods}
    members |= {child.target.id for child in fields if isinstance(child.target, ast.Name)}
    members |= {target.id for child in node.body if isinstance(child, ast.Assign) for target in names(child.targets)}
    arguments = [child for method in methods for child in ast.walk(method.args) if isinstance(child, ast.arg)]
    annotations = [child.annotation for child in [*fields, *arguments]] + [method.returns for method in methods]
    return members & {name.id for annotation in annotations if annotation is not None for name in names([annotation])}


def names(nodes: list[ast.expr]) -> list[ast.Name]:
    return [child for node in nodes for child in ast.walk(node) if isinstance(child, ast.Name)]


def test_annotations_do_not_use_names_of_members() -> None:
    """Annotations are evaluated in the finished class, where a member hides a type."""
    classes = [(path, node) for path in CODE for node in nodes_of(path) if isinstance(node, ast.ClassDef)]
    hidden = {f"{short(path)}:{node.name}": hidden_types(node) for path, node in classes}
    assert {name: types for name, types in hidden.items() if types} == {}


def test_package_import_loads_client_only() -> None:
    code = "import sys, zkv; zkv.connect; print(*sorted({name.partition('.')[0] for name in sys.modules}))"
    process = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    loaded = set(process.stdout.split())
    assert "zmq" in loaded
    assert loaded & {"rocksdict", "sqlite3", "typer", "rich", "pytest", "hypothesis"} == set()


def tagged_messages() -> set[str]:
    """Return "TAG NAME" of all messages that a socket accepts, including nested ones."""
    names: set[str] = set()
    pending: list[object] = [
        codec.ToNode,
        codec.ToCoordinator,
        codec.ToProcess,
        codec.FromCoordinator,
        codec.ToClient,
        codec.Broadcast,
    ]
    while pending:
        kind = pending.pop()
        if inspect.isclass(kind) and issubclass(kind, Message):
            name = f"{kind.__struct_config__.tag} {kind.__name__}"
            if name in names:
                continue
            if kind.__struct_config__.tag is not None:
                names.add(name)
            pending += [field.type for field in msgspec.structs.fields(kind)]
        else:
            pending += get_args(kind)
    return names


def test_protocol_page_lists_every_message() -> None:
    page = (ROOT / "docs/internals/protocol.md").read_text()
    assert sorted(name for name in tagged_messages() if not re.search(rf"\b{name}\b", page)) == []


def test_protocol_page_lists_every_reason() -> None:
    page = (ROOT / "docs/internals/protocol.md").read_text()
    assert set(re.findall(r"\b\d+ [A-Z_]{4,}\b", page)) == {f"{reason.value} {reason.name}" for reason in Reason}


def test_no_module_imports_a_file_of_tests() -> None:
    """What several files of tests share belongs in a module that is named for its subject."""
    imports = re.compile(r"^ *(from|import) tests\b.*\btest_\w+", re.MULTILINE)
    assert [short(path) for path in TESTS if imports.search(path.read_text())] == []
