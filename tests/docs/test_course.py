"""The guide to the course: its commands print what it shows, in both languages."""

import ast
import bisect
import hashlib
import logging
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.docs.course_runner import LESSON, NO_NETWORK, is_shown, program_of_lesson
from tests.docs.pages import ROOT, blocks_of, name_of, prose_of
from zkv.cli.main import run
from zkv.lab.tour.ring_model import ModelRing, node_names, token_of
from zkv.local.process_reaper import ProcessReaper

EXPERIMENTS, QUESTIONS, CODE = (ROOT / f"docs/start/course{part}.md" for part in ("", "-questions", "-code"))
_RUN_S_MAX = 900


@pytest.mark.parametrize("english", [EXPERIMENTS, QUESTIONS, CODE], ids=name_of)
def test_both_languages_have_the_same_commands_outputs_and_sections(english: Path) -> None:
    def outline(page: Path) -> list[object]:
        headings_and_pictures = re.findall(r"^(#+) |^!\[.*\]\((.*)\)", prose_of(page), re.MULTILINE)
        return [*headings_and_pictures, *(block._replace(line=0) for block in blocks_of(page))]

    assert outline(english.with_suffix(".es.md")) == outline(english)


def test_each_experiment_asks_for_a_prediction() -> None:
    for page in CODE.parent.glob("course*.md"):
        before = re.findall(r"(.*)\n\n<!--.*\n```console", page.read_text())
        assert before
        assert [line for line in before if not line.startswith(("**Predict:**", "**Predice:**"))] == []


def test_map_names_files_that_exist() -> None:
    english, spanish = (re.findall(r"`(zkv/\S+)`", page.read_text()) for page in (CODE, CODE.with_suffix(".es.md")))
    assert english == spanish != []
    assert [name for name in english if not (ROOT / name).is_file()] == []


def test_models_print_and_draw_what_the_guide_shows(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    steps = [step for block in blocks_of(QUESTIONS) for step in block.steps()]
    models = [step for step in steps if step[0].startswith(("zkv course join", "zkv course vnodes"))]
    assert len(models) == 2
    for command, shown in models:
        assert (run(shlex.split(command)[1:]), capsys.readouterr().out) == (0, shown)
    assert Path("rings.svg").read_text() == (ROOT / "docs/start/course/rings.svg").read_text()


@pytest.mark.skipif(not LESSON.exists(), reason="needs public test data: the course")
@pytest.mark.parametrize("virtual_nodes", [1, 100])
def test_model_is_the_ring_of_the_lesson(virtual_nodes: int) -> None:
    tree = ast.parse(program_of_lesson("class ConsistentHash"))
    source = next(ast.unparse(node) for node in tree.body if getattr(node, "name", "") == "ConsistentHash")
    names = {"bisect": bisect, "hashlib": hashlib, "logger": logging.getLogger("lesson")}
    exec(source, names)
    theirs, ours = names["ConsistentHash"](node_names(4), virtual_nodes), ModelRing(node_names(4), virtual_nodes)
    keys = [f"user{number}" for number in range(500)]
    assert [ours.owner(token_of(key)) for key in keys] == [theirs.get_node(key) for key in keys]


def test_wrong_output_is_found() -> None:
    printed = ["a 260 ██▊\nb 1", "a 300 ██\nb 1", "a 250\nb 1", "a 250 █\nb 2"]
    assert [is_shown(text, "a ~250 ███\n... 1\n") for text in printed] == [True, False, False, False]
    assert not is_shown("a 250 ██", "a 250 ███\n")


@pytest.mark.release
@pytest.mark.cluster
@pytest.mark.timeout(_RUN_S_MAX + 60)
@pytest.mark.skipif(shutil.which("curl") is None, reason="needs curl")
def test_guide_runs(tmp_path: Path) -> None:
    """One run stands for both languages, whose blocks are equal."""
    environment = {name: text for name, text in os.environ.items() if not name.startswith("ZKV_")} | {
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        "PYTHONPATH": os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), str(ROOT)])),
    }
    words = [sys.executable, "-m", "tests.docs.course_runner", str(EXPERIMENTS), str(QUESTIONS)]
    reaper = ProcessReaper(None)
    try:  # pytest shows the output
        status = subprocess.call(words, cwd=tmp_path, env=environment, process_group=reaper.group, timeout=_RUN_S_MAX)
    finally:
        reaper.dismiss()
    if status == NO_NETWORK:
        pytest.skip("needs network namespaces")
    assert status == 0
