"""Each example of the manual runs: `pytest tests/docs -k PAGE -m ''`. See `pages` and `runner` for the rules.

The README, the first steps and the guides share one cluster and run in the order of the manual, as a reader runs them.
Each of these pages must also pass alone. Every other page gets a cluster of its own.
"""

import functools
import json
import os
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import takewhile
from pathlib import Path
from typing import NamedTuple

import pytest
from typer.main import get_command

from tests.cluster.waits import wait_until
from tests.docs.addresses import PORT, refusal
from tests.docs.pages import PAGES, ROOT, blocks_of, name_of
from tests.docs.runner import is_shown
from zkv.cli.main import app_for
from zkv.cli.options import add_keys_option
from zkv.local.process_reaper import ProcessReaper
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

_PAGE_S_MAX = 150
_LANGUAGES = ("python", "sh", "console")
_GATEWAY_PORTS = {"6379", "27017", "7480", "5001", "5002", "5003"}


def is_for_programmers(page: Path) -> bool:
    return name_of(page).startswith(("README.md", "docs/start/", "docs/guides/"))


def running_code(page: Path, *languages: str) -> str:
    return "".join(block.code for block in blocks_of(page) if block.runs and block.language in languages)


def pages_with_examples() -> list[Path]:
    """The pages with blocks that run: the README, and then the others in the order of the site's navigation."""
    listed = re.findall(r"[\w/.-]+\.md$", (ROOT / "mkdocs.yml").read_text(), re.MULTILINE)
    order = [ROOT / "README.md", *(ROOT / "docs" / name for name in listed)]
    return sorted((page for page in PAGES if running_code(page, *_LANGUAGES)), key=order.index)


def refusals(page: Path) -> list[str]:
    """What keeps the blocks of the page from running."""
    found = []
    for block in blocks_of(page):
        if block.runs and block.language not in _LANGUAGES:
            found.append(f"line {block.line}: cannot run the language {block.language!r}")
        elif block.runs and (reason := refusal("\n".join(block.commands()) or block.code)):
            found.append(f"line {block.line} {reason}")
    return found


class Workplace(NamedTuple):
    """What a reader has after `zkv up`: a directory and a cluster. `ports` maps the pages' ports to the cluster's."""

    directory: Path
    cluster: Cluster
    ports: dict[str, int]


def start_workplace(stack: ExitStack, directory: Path, pages: list[Path]) -> Workplace:
    """Start the processes of `zkv up` on free ports, and claim a port for each further one that the pages name."""
    (directory / "docs").symlink_to(ROOT / "docs")
    wanted = {port for page in pages for port in PORT.findall(running_code(page, *_LANGUAGES))}
    usual = {"7400": "coordinator", "7410": "node1", "7420": "node2", "7430": "node3"}
    others = sorted(wanted - {*usual, "7401", "6379", "27017", "7480"})
    ports = dict(zip(others, stack.enter_context(ClaimedPorts(len(others))).ports, strict=True))
    course = [f"--course=127.0.0.1:{ports[port]}" for port in ("5001", "5002", "5003") if port in ports]
    cluster = stack.enter_context(Cluster(data=directory / "data", options={"gateway1": course}))
    stack.callback(lambda: [cluster.kill(name) for name in cluster.running()])  # quicker than a clean stop
    addresses = {port: cluster.address_of(name) for port, name in usual.items()} | {"7401": cluster.publish_address}
    ports |= {port: int(address.rpartition(":")[2]) for port, address in addresses.items()}
    if wanted & _GATEWAY_PORTS:
        gateway = cluster.gateway()
        ports |= {"6379": gateway.redis_port, "27017": gateway.mongo_port, "7480": gateway.http_port}
    return Workplace(directory, cluster, ports)


def run_examples(page: Path, workplace: Workplace) -> None:
    """Run the blocks of the page in a new process. If one fails, the test fails with their output."""
    assert refusals(page) == []
    log_path = workplace.directory / ".log"
    environment = {name: text for name, text in os.environ.items() if not name.startswith("ZKV_")} | {
        "ZKV_ADDRESS": f"127.0.0.1:{workplace.ports['7400']}",
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        "PYTHONPATH": os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), str(ROOT)])),
        "COLUMNS": "120",
    }
    with ExitStack() as stack, log_path.open("w") as log:
        reaper = ProcessReaper(None)  # ends the background jobs of the page
        stack.callback(reaper.dismiss)
        process = subprocess.run(
            [sys.executable, "-m", "tests.docs.runner", str(page), json.dumps(workplace.ports)],
            cwd=workplace.directory,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            process_group=reaper.group,
            timeout=_PAGE_S_MAX,
            check=False,
        )
    if process.returncode:
        pytest.fail(log_path.read_text(), pytrace=False)


@pytest.mark.cluster
class TestPagesOnOneCluster:
    """The pages for programmers, each with the data that the earlier ones have left."""

    pages = tuple(filter(is_for_programmers, pages_with_examples()))

    @pytest.mark.parametrize("page", pages, ids=name_of)
    def test_examples_run(self, page: Path, shared_workplace: Workplace) -> None:
        kills_node = page == ROOT / "docs/start/getting-started.md"
        try:
            run_examples(page, shared_workplace)
            if kills_node:  # on a busy machine, a killed process can take seconds to end
                wait_until(lambda: "node1" in shared_workplace.cluster.died(), "node1 has ended")
        finally:
            if kills_node and "node1" in shared_workplace.cluster.died():
                shared_workplace.cluster.start("node1")  # the page does this with `zkv up start`, which needs `zkv up`
        assert shared_workplace.cluster.died() == {}


@pytest.fixture(scope="class")
def shared_workplace(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Workplace]:
    with ExitStack() as stack:
        yield start_workplace(stack, tmp_path_factory.mktemp("reader"), list(TestPagesOnOneCluster.pages))


@pytest.mark.cluster
@pytest.mark.release
@pytest.mark.parametrize("page", [page for page in pages_with_examples() if not is_for_programmers(page)], ids=name_of)
def test_examples_run_on_a_cluster_of_their_own(page: Path, tmp_path: Path) -> None:
    with ExitStack() as stack:
        run_examples(page, start_workplace(stack, tmp_path, [page]))


@pytest.mark.release
@pytest.mark.parametrize(
    "page", [page for page in PAGES if is_for_programmers(page) and running_code(page, "python")], ids=name_of
)
def test_examples_have_right_types(page: Path, tmp_path: Path) -> None:
    source = "import zkv; client: zkv.Client"
    for block in blocks_of(page):
        if block.runs and block.language == "python":
            source += "\n" * (block.line - 1 - source.count("\n")) + block.code  # keeps the numbers of the lines
    (tmp_path / "example.py").write_text(source)
    options = ["--strict", "--disable-error-code=top-level-await", "--disable-error-code=await-not-async"]
    words = [sys.executable, "-m", "mypy", *options, str(tmp_path / "example.py")]
    process = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, check=False)
    assert process.returncode == 0, process.stdout + process.stderr


@functools.cache
def command_line():
    command = get_command(app_for(""))
    add_keys_option(command)
    return command


def unknown_words(code: str) -> Iterator[str]:
    """The commands and options of `zkv` in the shell code that the CLI does not have."""
    code = re.sub(r"(^|\s)# .*", "", code.replace("\\\n", " "))
    for found in re.finditer(
        r"(?:^|[\s(]|bin/)(?<!helm install )zkv +([a-z-](?:'[^']*'|\"[^\"]*\"|[^\n|&;)'\"])*)", code
    ):
        command = command_line()
        for word in takewhile(lambda word: word != "--", shlex.split(found[1])):
            options = {name for one in command.params for name in (*one.opts, *one.secondary_opts)} | {"--help"}
            inner = getattr(command, "commands", {})
            if word in inner:
                command = inner[word]
            elif word.startswith("--") and word.partition("=")[0] not in options:
                yield f"zkv {found[1]}: {word}"
            elif word.startswith("-") and inner:
                break  # its value may follow
            elif inner:
                yield f"zkv {found[1]}: {word}"
                break


@pytest.mark.parametrize("page", [page for page in PAGES if blocks_of(page)], ids=name_of)
def test_blocks_follow_the_rules(page: Path) -> None:
    assert refusals(page) == []
    for block in blocks_of(page):
        assert [word for code in block.commands() for word in unknown_words(code)] == []
        if block.mark == "test":
            path, _, name = block.note.partition("::")
            assert f"def {name}(" in (ROOT / path).read_text(), block.note


@pytest.mark.parametrize(
    "code",
    [
        "redis.Redis()",
        "redis.Redis(decode_responses=True)",
        'MongoClient("mongodb://localhost")',
        'MongoClient("mongodb://ada:secret@db.example.org:27017")',
        "redis-cli get a",
        "zkv status --address 10.0.0.1:7400",
        "zkv up",
    ],
)
def test_an_example_that_could_leave_its_cluster_is_refused(code: str) -> None:
    assert refusal(code)


def test_wrong_commands_and_output_are_found() -> None:
    code = "zkv tabel drop a\nA=1 zkv table drop a --yes --now  # zkv no\nzkv lock a -- ls --all | zkv get 'a;--b'"
    assert [line.rpartition(" ")[2] for line in unknown_words(code)] == ["tabel", "--now"]
    shown = ["a 1\nb 2\n", "a ...\nb 2\n", "a 1\n", "a ...\nc 2\n"]
    assert [is_shown("a   1\r\nb 2", text) for text in shown] == [True, True, False, False]
