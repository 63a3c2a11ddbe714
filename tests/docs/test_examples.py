"""Each example of the manual runs: `pytest tests/docs -k PAGE -m ''`. See `pages` and `runner` for the rules.

The README, the first steps and the guides share one cluster and run in the order of the manual, as a reader runs them.
Each of these pages must also pass alone. Every other page gets a cluster of its own.
"""

import functools
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import takewhile
from pathlib import Path

import pytest
from typer.main import get_command

from tests.cluster.waits import wait_until
from tests.docs.addresses import refusal
from tests.docs.pages import PAGES, ROOT, blocks_of, name_of
from tests.docs.runner import is_shown
from tests.docs.workplace import (
    LANGUAGES,
    Workplace,
    in_reading_order,
    refusals,
    run_examples,
    running_code,
    start_workplace,
)
from zkv.cli.main import app_for
from zkv.cli.options import add_keys_option


def is_for_programmers(page: Path) -> bool:
    return name_of(page).startswith(("README.md", "docs/start/", "docs/guides/"))


def pages_with_examples() -> list[Path]:
    """The pages with blocks that run: the README, and then the others in the order of the site's navigation."""
    return sorted((page for page in PAGES if running_code(page, *LANGUAGES)), key=in_reading_order(ROOT).index)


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
    for name in re.findall(r"^# (\w+)\.py$", source, re.MULTILINE):  # the source already has what such a file defines
        source = re.sub(rf"^from {name} import .*", "", source, flags=re.MULTILINE)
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
