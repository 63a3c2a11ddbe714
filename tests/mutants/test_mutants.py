"""Every mutant of `bin/mutants` fits the tree, and three quick ones are caught."""

import ast
from pathlib import Path

import pytest

from tests.mutants.catalogue import MUTANTS
from tests.mutants.hunt import Hunter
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


@pytest.mark.release
@pytest.mark.parametrize("name", QUICK)
def test_quick_mutant_is_caught(name: str) -> None:
    assert Hunter(0).hunt(mutant_named(name)).by
