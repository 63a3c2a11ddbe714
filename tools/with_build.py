"""Runs a command with the compiled build of this checkout, or with the source if these sources have none.

    bin/with-build [--compile | --required] COMMAND...

--compile: without a build, compile at low priority for as long as the command runs. A later run uses the result.
--required: without a build, fail.
With ZKV_COMPILE=off, the command runs the source, and nothing is compiled.
"""

import os
import shlex
import shutil
import signal
import subprocess
import sys
import sysconfig
import traceback
import zipfile
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

from tools.builds import Builds
from tools.wheels import TREE, environment_of

_LOADS = "import zkv.core.raft.replica"  # all compiled modules are in one library


def usable_build(builds: Builds) -> Path | None:
    """The build of these sources, if it can be imported. It stays until this process ends."""
    try:
        build = builds.current()
        if build is None:
            return None
        trial = subprocess.run([sys.executable, "-c", _LOADS], env=environment_of(build), capture_output=True)
        if trial.returncode == 0:
            builds.hold(build)
            return build
        builds.remove(build)
        problem = trial.stderr.decode(errors="replace").strip().rpartition("\n")[2] or f"status {trial.returncode}"
    except (OSError, zipfile.BadZipFile) as error:
        problem = str(error)
    _say(f"running the source, because the compiled build cannot be used: {problem}")
    return None


def missing_for_compiler() -> str:
    """What this machine lacks to compile C extensions, or an empty string."""
    compiler, *_ = shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc")
    if shutil.which(compiler) is None:
        return f"the C compiler {compiler}"
    return "" if Path(sysconfig.get_path("include"), "Python.h").exists() else "the header files of Python"


def start_compiler(builds: Builds) -> None:
    """Compile in a process group that ends with this process, also after `exec` or SIGKILL."""
    if missing := missing_for_compiler():
        _say(f"running the source, because this machine lacks {missing}")
        return
    watched, held = os.pipe()

    def start_group() -> None:  # it returns at once: the command would not wait for a child, which would stay a zombie
        os.close(held)
        os.setpgid(0, 0)
        _fork(lambda: os.read(watched, 1), ends_group=True)
        _fork(lambda: _compile(builds), ends_group=True)

    os.waitpid(_fork(start_group, ends_group=False), 0)
    os.close(watched)
    os.set_inheritable(held, True)


def _fork(work: Callable[[], object], *, ends_group: bool) -> int:
    """Run `work` in a child process, whose exit status is 1 after an exception. Returns its id."""
    child = os.fork()
    if child == 0:
        status = 1
        try:
            work()
            status = 0
        except Exception, SystemExit:
            traceback.print_exc()
        finally:
            if ends_group:
                os.killpg(0, signal.SIGKILL)
            os._exit(status)
    return child


def _compile(builds: Builds) -> None:
    signal.signal(signal.SIGTTOU, signal.SIG_IGN)  # this group is in the background of the terminal
    os.nice(19)
    try:
        with builds.compiler_lock(wait=True):  # it takes over if the compiler of another command is stopped
            if builds.current() is not None:
                return
            _say("running the source, and compiling it in the background for the next start (ZKV_COMPILE=off: do not)")
            with builds.log.open("w") as log:
                child = _fork_with_log(builds, log.fileno())
            if os.waitpid(child, 0)[1] == 0:
                _say("compiled; the next start uses the result")
            else:
                _say(f"running the source, because compiling has failed: see {builds.log}")
    except OSError as error:
        _say(f"running the source, because compiling has failed: {error}")


def _fork_with_log(builds: Builds, log: int) -> int:
    def work() -> None:
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        os.dup2(log, 1)
        os.dup2(log, 2)
        builds.compile()

    return _fork(work, ends_group=False)


def _say(line: str) -> None:
    with suppress(OSError):  # stderr can be a closed pipe
        os.write(2, f"zkv: {line}\n".encode())


def run(builds: Builds, words: list[str]) -> NoReturn:
    """Replace this process by the command."""
    mode = words.pop(0) if words[0] in ("--compile", "--required") else ""
    is_off = os.environ.get("ZKV_COMPILE") == "off"
    build = None if is_off else usable_build(builds)
    if build is None and mode == "--required":
        sys.exit("zkv: these sources have no compiled build, or ZKV_COMPILE is off: run bin/compile --hot")
    if build is None and mode == "--compile" and not is_off:
        start_compiler(builds)
    if build is not None and mode == "--compile":
        _say("running the compiled build")
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # Python ignores it, and the command would inherit that
    os.execvpe(words[0], words, os.environ if build is None else environment_of(build))


if __name__ == "__main__":
    try:
        run(Builds(TREE), sys.argv[1:])
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)
