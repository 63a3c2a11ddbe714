"""Compiles modules of zkv to C extensions with mypyc, for `setup.py`.

Compiled code raises TypeError for a value that does not have its declared type. Compiled tuples have no identity, so
`is` must not compare tuples. A `Final` tuple of floats cannot be read. After `if self.x is not None`, reading `self.x`
raises TypeError if a call has set it to None meanwhile: test a local variable.

A compiled coroutine must not wait in an `except` or `finally` block: other tasks would see its exception as theirs.
Nor must a generator yield there: its caller can clear the exception.
Generator expressions are evaluated at once. A nested function keeps the variables that it uses until a garbage
collection, so it must not use large ones.
"""

import ast
import os
import re
import shutil
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final, cast

from mypyc.build import mypycify
from setuptools import Extension
from setuptools.command.build_ext import build_ext

_TREE: Final = Path(__file__).parents[1]
_COPY: Final = "build/mypyc"
# In a profile of puts, gets and transactions, these take 95 % of the time of a client and a node.
_HOT: Final = (
    *("zkv/core/client", "zkv/core/node", "zkv/core/multiraft", "zkv/core/raft", "zkv/core/shard", "zkv/core/shardmap"),
    *("zkv/core/latency_histogram.py", "zkv/core/loop_delay.py", "zkv/wire", "zkv/storage", "zkv/net"),
    *("zkv/core/apps", "zkv/core/formats", "zkv/client", "zkv/server"),
)
# What the Redis gateway runs for the commands of strings, lists and hashes. Each module adds to the time of a build.
HOT_IN_REDIS: Final = (
    *("protocol/parser", "protocol/numbers"),
    *("server/command_queue", "server/sessions/session"),
    *("engine/shortcut/shortcut", "engine/shortcut/reads", "engine/shortcut/writes", "engine/shortcut/group_commit"),
    "engine/shortcut/pipelines_by_shard",
    *("engine/executor", "engine/attempts", "engine/command_batch", "engine/key_queues", "engine/statistics"),
    *("commands/registry", "commands/options", "commands/strings", "commands/lists", "commands/hashes"),
    *("model/working_set", "model/rows", "model/keys", "model/recent_rows", "model/used_rows", "model/collections"),
    *("model/pages", "model/page_tree", "model/tree_writes", "model/stored_pages", "model/key_entry"),
    *("cluster/row_readers", "cluster/small_commits"),
)
# Parts of these that do not run for each request.
_COLD: Final = re.compile(
    r"node/merge/|/(changefeeds|users|read_views|migrations|reports)/|^zkv/client/(async_|\w+/aio\.py)"
    r"|/(default_address|tasks/inventory|unserved_ttl)\.py"
    r"|/(admin_calls|key_migration|key_rotation|metrics_endpoint|probes|readiness|reloads)\.py"
    r"|/tasks/(bulk|listing|pauses|selection|stored_job)\.py"
    r"|/(address_check|machine_nodes|memory_limit|process_group|settings_file|watchdog)\.py"
    r"|/(replica_lifecycle|restart|settings|snapshot_requests)\.py"
    r"|node/repair/|shard/salvage/|/(damage_restart|damaged_replicas|disk_watch|rocks_links|rocks_scrub|scrubber)\.py"
)
_BASES: Final = re.compile(r"^ *class \w+(?:\[[^(\n]*?\])?\((.*?)\):", re.MULTILINE | re.DOTALL)
_IMPORTS: Final = re.compile(r"^ *from (\S+) import (\([^)]*\)|[^#\n]*)", re.MULTILINE)
# mypyc adds slots itself and rejects `slots=True`.
_SLOTS: Final = re.compile(r"^(\s*@dataclass)(?:\(slots=True\)|(\(.*), slots=True|(\()slots=True, )", re.MULTILINE)
# mypyc passes an error on to an awaited generator with three arguments. Python warns of that, and in a program that
# turns warnings into errors, the warning would replace the error.
_DEPRECATED_THROW: Final = "PyObject_CallFunctionObjArgs(_m, type, value, traceback, NULL)"
# Modules with these patterns are not compiled. Messages are msgspec classes. Compiled modules do not support weak
# references, async generators, generic dataclasses or `python -m`. mypyc 2.4 fails at a `__next__` that returns a
# tuple, and at two compiled errors that have the same name in one function.
_INTERPRETED: Final = re.compile(
    r"\((Message|msgspec\.Struct|Struct|StorageError)\b|^import weakref|^if __name__|def __next__\(|\bAsyncIterator\["
    r"|^@dataclass.*\nclass \w+\[|^class \w+\([^)]*\b(tag|frozen)=",
    re.MULTILINE,
)
_WITH_ASYNCIO: Final = ("zkv/lab/sim/gateways", "zkv/lab/sim/crossed")  # they have or use heirs of asyncio's classes
_MODELS: Final = "zkv/client/models"  # it takes any values from callers, and has an heir of `list`
# These take any values from callers, read their frames, make methods, or inherit from classes that are not compiled.
_TENANTS: Final = (
    *("zkv/client/tenants/", "zkv/client/memoize/per_tenant.py", "zkv/core/apps/memoize/tenants.py"),
    *("zkv/core/apps/tenants/", "zkv/core/apps/tasks/of_tenants/", "zkv/core/apps/tasks/tenant_jobs.py"),
)
# Not compiled: instances of these classes are weakly referenced, or the modules take values from callers and report a
# wrong type as InvalidRequest, or the simulator replaces their functions.
_CALLED: Final = (
    "client/aio.py",
    "client/arguments.py",
    "client/documents/slow_query_log.py",  # it reads the frames of its callers
    "client/unawaited_writes.py",  # it makes methods
    *("documents/async_metering.py", "documents/thread_metering.py"),  # they inherit from a class that is not compiled
    *("core/client/calls.py", "client/client.py", "client/documents/blocking.py"),  # they make methods
    "client/shared_methods.py",  # it makes methods
    "client/tracing.py",  # it reads the frames of its callers
    *("locks/leases.py", "locks/blocking.py", "locks/aio.py", "client/renewal.py", "client/runners.py"),
    *("transactions/blocking.py", "transactions/aio.py", "core/client/transactions/writes.py"),
    *("client/pipeline.py", "client/transactions/same_cluster.py", "client/transactions/plain_writes.py"),
    *("client/thread_context.py", "client/transactions/plain_reads.py", "client/transactions/log_handlers.py"),
    "client/migrations/lost_rules.py",  # its error inherits from a class that is not compiled
    *(f"zkv/client/tasks/{name}.py" for name in ("decorators", "definitions", "handles", "running_job", "task")),
    *("client/tasks/tracing.py", "client/tasks/unset_fields.py", "client/queues/job_log.py"),
    *("client/tables.py", "client/tables/blocking.py", "client/queues/blocking.py"),
    "client/lock_rules.py",  # jobs inherit from it
    *(f"apps/queues/{name}.py" for name in ("claims", "endings", "held_job", "queue", "rows", "settings")),
    *(f"apps/queues/{name}.py" for name in ("dispatcher", "due_jobs", "plain_source", "source", "task_rows")),
    *(
        f"apps/tasks/{name}.py"
        for name in ("cron", "jobs", "subqueues", "options", "overview", "rates", "schedules", "source")
    ),
    *(f"core/apps/tasks/{name}.py" for name in ("changed_limits", "cluster_time", "dates", "queue_source")),
    *(f"core/apps/tasks/{name}.py" for name in ("follow_ups", "moved_tasks", "own_transactions")),
    *("client/own_writes.py", "core/client/computation.py", "apps/memoize/groupings.py"),
    "core/formats/tenant_spellings.py",
    *("client/concurrent_steps.py", "apps/queues/read_ahead.py"),
    *("client/app.py", "client/app_connections.py", "apps/start.py", "documents/declared_models.py"),
    *("client/lazy.py", "apps/memoize/entry.py", "apps/memoize/groups.py", "apps/memoize/sources.py"),
    *(f"client/memoize/{name}.py" for name in ("memoized", "keys", "group_keys", "labels", "forwarding")),
    *(f"client/memoize/{name}.py" for name in ("arguments", "names", "signatures", "spellings", "enclosing")),
    "client/files.py",
    *("client/codecs/declared_fields.py", "client/tasks/keys.py"),
    "client/codecs/dropped_fields.py",  # it has an heir of `str`
    *(f"large_values/{name}.py" for name in ("files", "reads", "whole_reads")),
    "client/large_values/uploads.py",
    # A value that they have as bytes can be a LargeValue.
    *("core/client/range_delete.py", "transactions/change_waits.py"),
    "core/client/operations.py",
    "core/client/admin.py",
    "core/client/durations.py",
    *(f"core/client/codecs/{name}.py" for name in ("diagnosis", "hooks", "shortcuts", "types", "validation")),
    *("core/client/codecs/object_state.py", "core/client/codecs/value_codec.py"),
    *("codecs/notes.py", "codecs/noted_values.py", "client/finished_protocol.py", "memoize/equal_values.py"),
    "core/client/changefeeds/cursor.py",
    *("core/client/paging.py", "core/client/read_views/reading.py"),  # their heirs are iterators
    "core/client/scan.py",
    "core/client/several_shards.py",  # a compiled heir of an interpreted exception crashes the garbage collector
    *("core/client/transactions/open_snapshot.py", "core/client/transactions/transaction.py"),
    "net/keys.py",
    "net/machine.py",
    # These inherit from classes that are not compiled.
    *("server/logs.py", "server/line_writer.py", "storage/whole_files.py"),
    *("storage/flipped_bits.py", "storage/rocks_blocks.py", "storage/rocks_manifest.py"),  # they mix kinds of buffers
    "salvage.py",  # damage can give a stored value any type
)


def extensions(scope: str) -> list[Extension]:
    """Translate modules to C. `scope`: "hot", or "all" for everything that the simulator runs."""
    shutil.rmtree(_TREE / _COPY, ignore_errors=True)
    shutil.copytree(_TREE / "zkv", _TREE / _COPY / "zkv", ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(_TREE / "pyproject.toml", _TREE / _COPY)
    os.chdir(_TREE / _COPY)  # mypy first looks for modules here
    try:
        files = compilable(Path(), everything=scope == "all")
        for path in Path().rglob("*.py"):
            path.write_text(_SLOTS.sub(r"\1\2\3", path.read_text()))
        options = ["--no-warn-unused-ignores"]  # packages without a wheel for this Python are missing
        level = os.environ.get("ZKV_COMPILE_LEVEL", "2")  # of the C compiler's optimization
        found = mypycify([*options, *files], opt_level=level, debug_level="0", multi_file=True, target_dir="c")
        runtime = Path("c/misc_ops.c")
        runtime.write_text(runtime.read_text().replace(_DEPRECATED_THROW, "PyObject_CallOneArg(_m, value)"))
    finally:
        os.chdir(_TREE)
    for extension in found:
        extension.sources = [f"{_COPY}/{source}" for source in extension.sources]
        extension.depends = [f"{_COPY}/{source}" for source in extension.depends]
        extension.include_dirs += [f"{_COPY}/c"]
    return list(found)


def compilable(tree: Path, *, everything: bool = False) -> list[str]:
    """The modules to compile. No class inherits from one of the other kind, so cold heirs of hot classes follow."""
    texts = {str(path.relative_to(tree)): path.read_text() for path in sorted((tree / "zkv").rglob("*.py"))}
    bases = {name: _base_modules(text) for name, text in texts.items()}
    able = {
        name
        for name, text in texts.items()
        if not name.endswith(("__init__.py", *_CALLED)) and not _INTERPRETED.search(text)
    }
    packages = (*_HOT, "zkv/core", "zkv/lab/sim") if everything else _HOT
    files = {name for name in able if name.startswith(packages) and (everything or not _COLD.search(name))}
    files = {name for name in files if not name.startswith((*_WITH_ASYNCIO, _MODELS, *_TENANTS))}
    files |= able & {f"zkv/gateway/redis/{name}.py" for name in HOT_IN_REDIS}
    while heirs := {name for name in able - files if bases[name] & files}:
        files |= heirs
    while inherited := files & {base for name in texts.keys() - files for base in bases[name]}:
        files -= inherited | {name for name in files if bases[name] & inherited}
    return sorted(files)


def _base_modules(text: str) -> set[str]:
    """The files from which the module imports a class that one of its own classes inherits from."""
    heads = [ast.parse(f"class Heir({bases}): ...").body[0] for bases in _BASES.findall(text)]
    bases = {ast.unparse(base).partition("[")[0] for head in cast(list[ast.ClassDef], heads) for base in head.bases}
    imports = _IMPORTS.findall(text) if bases else []
    return {module.replace(".", "/") + ".py" for module, names in imports if bases & set(re.findall(r"\w+", names))}


class ParallelBuild(build_ext):  # type: ignore[misc]  # setuptools has no types
    """Compiles all files in parallel. setuptools compiles the files of one extension one after the other."""

    def build_extensions(self) -> None:
        """Compile and link."""
        compiler: Any = self.compiler
        compile_one, link = compiler._compile, compiler.link
        objects: list[Future[None]] = []
        linked: list[Future[None]] = []

        def link_later(*words: Any, **options: Any) -> None:
            linked.append(pool.submit(_after, objects.copy(), lambda: link(*words, **options)))
            objects.clear()

        with ThreadPoolExecutor(os.cpu_count()) as pool:
            compiler._compile = lambda *words: objects.append(pool.submit(compile_one, *words))
            compiler.link = link_later
            super().build_extensions()
            for one in linked:
                one.result()


def _after(objects: list[Future[None]], link: Callable[[], None]) -> None:
    """Link when the files are compiled. No deadlock: each thread took its files before."""
    for one in objects:
        one.result()
    link()
