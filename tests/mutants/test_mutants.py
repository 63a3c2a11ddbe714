"""Every mutant of `bin/mutants` fits the tree, and three quick ones are caught."""

import ast
from pathlib import Path

import pytest

from tests.mutants.catalogue import MUTANTS
from tests.mutants.hunter import Hunter
from tests.mutants.mutant import ROOT, Edit, Mutant, OutdatedMutant

QUICK = (
    "append acknowledged before its flush",
    "delta applied over a gap",
    "restarted after a failed flush",
)


def mutant_named(name: str) -> Mutant:
    return next(mutant for mutant in MUTANTS if mutant.name == name)


def test_mutants_have_distinct_names_and_edits() -> None:
    assert len({mutant.name for mutant in MUTANTS}) == len(MUTANTS)
    assert len({mutant.edits for mutant in MUTANTS}) == len(MUTANTS)


@pytest.mark.parametrize("mutant", MUTANTS, ids=[mutant.name for mutant in MUTANTS])
def test_mutant_fits_the_tree(mutant: Mutant, tmp_path: Path) -> None:
    for edit in mutant.edits:
        target = tmp_path / edit.file
        target.parent.mkdir(parents=True, exist_ok=True)
        if not target.exists():
            target.write_text((ROOT / edit.file).read_text())
        edit.apply(tmp_path)
        ast.parse(target.read_text())


def test_edit_of_missing_or_repeated_text_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "file.py").write_text("a = 1\nb = 1\n")
    Edit("file.py", "a = 1", "a = 2").apply(tmp_path)
    for old in ("a = 1", "= ", "nowhere"):
        with pytest.raises(OutdatedMutant, match=r"file\.py has \d places"):
            Edit("file.py", old, "").apply(tmp_path)
    with pytest.raises(OutdatedMutant, match=r"other\.py has 0 places"):
        Edit("other.py", "a", "b").apply(tmp_path)


def test_copy_is_restored_after_a_mutant_also_if_it_does_not_fit(tmp_path: Path) -> None:
    file = tmp_path / "file.py"
    file.write_text("a = 1\n")
    fitting, outdated = Edit("file.py", "1", "2"), Edit("file.py", "nowhere", "")
    with Mutant("fits", "", "", (fitting,)).applied(tmp_path):
        assert file.read_text() == "a = 2\n"
    assert file.read_text() == "a = 1\n"
    with pytest.raises(OutdatedMutant), Mutant("fits in part", "", "", (fitting, outdated)).applied(tmp_path):
        pytest.fail("the mutant was applied")
    assert file.read_text() == "a = 1\n"


@pytest.mark.parametrize(
    ("confirms", "failures", "is_caught"),
    [
        (True, [True, False, True], True),
        (True, [True, False, False], False),
        (True, [True, True], False),
        (False, [True, False], True),
    ],
)
def test_confirmed_catch_needs_a_second_failure_with_the_fault(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, confirms: bool, failures: list[bool], is_caught: bool
) -> None:
    def failed_test(hunter: Hunter, test: str) -> str:
        texts.append(file.read_text())
        return test if failures[len(texts) - 1] else ""

    file, texts = tmp_path / "file.py", list[str]()
    file.write_text("right")
    monkeypatch.setattr("tests.mutants.hunter.copy_tree", lambda copy: None)
    monkeypatch.setattr(Hunter, "_failed_test", failed_test)
    mutant = Mutant("wrong", "", "", (Edit("file.py", "right", "wrong"),))
    catch = Hunter(tmp_path, confirms=confirms).hunt(mutant, recorded="tests/test_file.py::test_text")
    assert (bool(catch.by), texts) == (is_caught, ["wrong", "right", "wrong"][: len(failures)])


@pytest.fixture(scope="module")
def hunter(tmp_path_factory: pytest.TempPathFactory) -> Hunter:
    return Hunter(tmp_path_factory.mktemp("copy"))


@pytest.mark.release
@pytest.mark.parametrize("name", QUICK)
def test_quick_mutant_is_caught(hunter: Hunter, name: str) -> None:
    catch = hunter.hunt(mutant_named(name), recorded="tests/test_tidy.py::test_that_was_renamed")
    assert catch.by, catch.said


@pytest.mark.release
def test_test_that_always_fails_catches_no_mutant(tmp_path: Path) -> None:
    hunter = Hunter(tmp_path)
    (tmp_path / "tests/test_broken.py").write_text("def test_broken():\n    assert False\n")
    catch = hunter.hunt(mutant_named(QUICK[0]), recorded="tests/test_broken.py::test_broken")
    assert (catch.by, catch.said) == ("", "tests/test_broken.py::test_broken also fails without the fault")
