"""Runs the blocks of one page in their order, in the current directory: `python -m tests.docs.runner PAGE PORTS`.

- `python`: one namespace, with `zkv` and a connected `client`. `await` works at the top level. Pytest runs a block that
  defines a test. A block that begins with `# NAME.py` is only saved as that file, for later commands.
- `sh`: one shell. Each command must exit with 0, and curl fails on an error status.
- `console`: the same shell. The output of each `$ COMMAND` is compared; `...` stands for any text.
"""

import ast
import asyncio
import json
import re
import shlex
import subprocess
import sys
import types
from pathlib import Path

import zkv
from tests.docs.addresses import with_ports
from tests.docs.pages import Block, blocks_of

_CURL = 'curl() { command curl -q --silent --show-error --noproxy "*" $curl_options "$@"; }\n'


class Shell:
    """A bash that keeps its variables and background jobs between blocks."""

    def __init__(self, directory: Path) -> None:
        self._script, self._output = directory / ".script", directory / ".output"
        self._bash = subprocess.Popen(["bash"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def run(self, code: str, *, must_succeed: bool) -> str:
        """Return stdout and stderr of the code."""
        strict = "set -e; curl_options=--fail" if must_succeed else "set +e; curl_options="
        self._script.write_text(f"{_CURL}{strict}\n{code}\n")
        self._output.unlink(missing_ok=True)  # a background job keeps writing to the old file
        script, output = shlex.quote(str(self._script)), shlex.quote(str(self._output))
        print(f"source {script} </dev/null >{output} 2>&1; echo", file=self._bash.stdin, flush=True)
        is_alive = self._bash.stdout.readline()
        printed = self._output.read_text(errors="replace")
        assert is_alive, f"a command failed:\n{code}\n{printed}"
        return printed


def is_shown(printed: str, shown: str) -> bool:
    """Whether the page shows this output. The width of gaps does not count: it depends on the ports."""
    parts = [" ".join(part.split()) for part in shown.split("...")]
    return re.fullmatch(".*".join(map(re.escape, parts)), " ".join(printed.split())) is not None


def run_python(page: Path, block: Block, namespace: dict[str, object], loop: asyncio.Runner) -> None:
    if re.search(r"^def test_", block.code, re.MULTILINE):
        Path("test_example.py").write_text(block.code)
        subprocess.run([sys.executable, "-m", "pytest", "-q", "test_example.py"], check=True)
        return
    source = "\n" * (block.line - 1) + block.code  # so that a traceback shows the lines of the page
    result = eval(compile(source, page, "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), namespace)
    if result is not None:
        loop.run(result)


def run_page(page: Path, ports: dict[str, int]) -> None:
    shell = Shell(Path.cwd())
    module = sys.modules["__main__"] = types.ModuleType("__main__")  # dataclasses and pickle look for the module
    with zkv.connect(f"127.0.0.1:{ports['7400']}") as client, asyncio.Runner() as loop:
        vars(module).update(zkv=zkv, client=client)
        for written in blocks_of(page):
            if not written.runs:
                continue
            block = written._replace(code=with_ports(written.code, ports))
            sys.stderr.write(f"{page.name}:{block.line}\n")
            if block.file_name:
                Path(block.file_name).write_text(block.code)
            elif block.language == "python":
                run_python(page, block, vars(module), loop)
            elif block.language == "sh":
                shell.run(block.code, must_succeed=True)
            else:
                for command, shown in block.steps():
                    printed = shell.run(command, must_succeed=False)
                    assert is_shown(printed, shown), f"$ {command}\n--- the page shows\n{shown}--- printed\n{printed}"


if __name__ == "__main__":
    run_page(Path(sys.argv[1]), json.loads(sys.argv[2]))
