"""Which build `bin/up` runs, and its compiler in the background. The checkout is tiny, and a script is the compiler."""

import os
import subprocess
import sys
import zipfile
from contextlib import contextmanager
from pathlib import Path

import pytest

from tools.builds import Builds
from tools.wheels import TREE, wheel_pattern
from tools.with_build import missing_for_compiler

needs_compiler = pytest.mark.skipif(bool(missing_for_compiler()), reason="needs a C compiler")

LAUNCHER = """
import os, subprocess, sys
from pathlib import Path
from tools.builds import Builds
from tools.with_build import run

class Scripted(Builds):
    def compile(self):
        subprocess.run(["sh", "-c", os.environ["COMPILER"]], cwd=self.tree, check=True)
        return self.add(next(self.tree.glob("*.whl")))

run(Scripted(Path(sys.argv[1])), sys.argv[2:])
"""
COMMAND = "import os, sys; print(os.environ.get('PYTHONPATH', 'source'), flush=True); sys.stdin.read()"


@pytest.fixture
def tree(tmp_path):
    for name in ("zkv/__init__.py", "tools/extensions.py"):
        (tmp_path / name).parent.mkdir()
        (tmp_path / name).touch()
    return tmp_path


def wheel_of(tree, folder="", replica=""):
    wheel = tree / folder / f"{wheel_pattern(tree).replace('*', '0.3.0')}.whl"
    wheel.parent.mkdir(exist_ok=True)
    with zipfile.ZipFile(wheel, "w") as archive:
        archive.writestr("zkv/__init__.py", "")
        archive.writestr("zkv/core/raft/replica.py", replica)
    return wheel


@contextmanager
def started(tree, mode="--compile", **variables):
    """Yields the process and what it runs: "source", or the name of a build."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "ZKV_"))}
    command = [sys.executable, "-c", LAUNCHER, tree, mode, sys.executable, "-S", "-c", COMMAND]
    pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
    with subprocess.Popen(command, cwd=TREE, env=inherited | variables, text=True, **pipes) as process:
        yield process, Path(process.stdout.readline().strip()).name


def last_lines(process):
    """End the command. Returns when all processes that have its stderr have ended."""
    process.stdin.close()
    return process.stderr.read().splitlines()


@pytest.mark.parametrize("edited", ["zkv/__init__.py", "zkv/new.py", "tools/extensions.py"])
def test_edited_source_has_no_build(tree, edited):
    wheel = wheel_of(tree, "dist")
    assert Builds(tree).current().name == wheel.stem
    (tree / edited).write_text("edited = True")
    assert Builds(tree).current() is None


def test_build_in_use_stays_until_its_command_has_ended(tree):
    builds = Builds(tree)
    first = builds.add(wheel_of(tree))
    with started(tree) as (_, runs):
        assert runs == first.name
        (tree / "zkv/second.py").touch()
        second = builds.add(wheel_of(tree))
        assert set(first.parent.iterdir()) == {first, second}
    (tree / "zkv/third.py").touch()
    assert [builds.add(wheel_of(tree))] == list(first.parent.iterdir())


def test_half_unpacked_wheel_is_not_used(tree):
    wheel = wheel_of(tree, "dist", replica="content = 1")
    wheel.write_bytes(wheel.read_bytes().replace(b"content = 1", b"content = 2"))  # the last file has a wrong checksum
    with started(tree, "--required") as (process, runs):
        assert "cannot be used: Bad CRC" in last_lines(process)[0]
        assert (runs, process.wait()) == ("", 1)
    wheel.unlink()
    assert Builds(tree).current() is None


@pytest.mark.slow
@needs_compiler
def test_two_starts_compile_once_and_the_next_start_uses_the_result(tree):
    wheel = wheel_of(tree)
    compiler = "nice >> runs; while [ ! -e go ]; do sleep 0.01; done"
    with started(tree, COMPILER=compiler) as (first, runs):
        assert (runs, "compiling it in the background" in first.stderr.readline()) == ("source", True)
        with started(tree, COMPILER=compiler) as (second, runs):
            (tree / "go").touch()
            assert "the next start uses the result" in first.stderr.readline()
            assert (runs, last_lines(second)) == ("source", [])
    with started(tree, COMPILER=compiler) as (third, runs):
        assert (runs, last_lines(third)) == (wheel.stem, ["zkv: running the compiled build"])
    assert (tree / "runs").read_text() == "19\n"


@needs_compiler
def test_killed_command_leaves_no_compiler(tree):
    wheel_of(tree)
    os.mkfifo(tree / "fifo")
    with started(tree, COMPILER="exec 3> fifo; tail -f /dev/null & wait") as (process, _), open(tree / "fifo") as fifo:
        process.kill()
        assert fifo.read() == ""  # the shell and its child have closed it
        assert len(last_lines(process)) == 1
    assert Builds(tree).current() is None


@needs_compiler
def test_failure_takes_one_line_and_the_source_runs(tree):
    Builds(tree).add(wheel_of(tree, replica="raise ImportError('undefined symbol')"))
    with started(tree, COMPILER="echo no space >&2; exit 1") as (process, runs):
        lines = [process.stderr.readline() for _ in range(3)]
        assert (runs, process.poll(), last_lines(process)) == ("source", None, [])
    assert lines[0].endswith("cannot be used: ImportError: undefined symbol\n")
    assert lines[2].endswith(f"compiling has failed: see {Builds(tree).log}\n")
    assert "no space" in Builds(tree).log.read_text()


def test_machine_without_compiler_runs_the_source(tree):
    with started(tree, CC="no-such-compiler") as (process, runs):
        (line,) = last_lines(process)
    assert (runs, line) == (
        "source",
        "zkv: running the source, because this machine lacks the C compiler no-such-compiler",
    )


def test_off_neither_compiles_nor_uses_a_build(tree):
    for _ in ("without a build", "with one"):
        with started(tree, ZKV_COMPILE="off") as (process, runs):
            assert (runs, last_lines(process)) == ("source", [])
        Builds(tree).add(wheel_of(tree))
    assert not (tree / "build/compiling").exists()
