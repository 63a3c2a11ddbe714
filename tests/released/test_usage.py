"""What an earlier release did correctly still works, and what it wrote still reads. `usage` has the cases.

To test a commit in place of the working tree, name it in the variable COMMIT_UNDER_TEST.
"""

import json
import os
import shutil
from pathlib import Path

import pytest

import zkv
from tests.cluster.released_cluster import LAST_RELEASE, extract_release
from tests.released.usage.runs import HERE, run_cases, write_with
from tests.released.usage.table import CASES

pytestmark = pytest.mark.cluster


def require_none(failures: dict[str, str]) -> None:
    if failures:
        pytest.fail("\n".join(f"case {name!r}: {text}" for name, text in failures.items()), pytrace=False)


@pytest.fixture(scope="module")
def code(tmp_path_factory: pytest.TempPathFactory) -> Path:
    if commit := os.environ.get("COMMIT_UNDER_TEST"):
        return extract_release(commit, tmp_path_factory.mktemp("code"))
    return Path(zkv.__file__).parents[1]


@pytest.mark.promise("upgrade")
def test_each_case_works(code: Path, tmp_path: Path) -> None:
    require_none(run_cases(code, tmp_path, "write", "read"))


def require_read(code: Path, directory: Path, cases: list[str]) -> None:
    assert cases
    assert set(cases) <= set(CASES), "a case that an archive has must keep its name"
    require_none({name: text for name, text in run_cases(code, directory, "read").items() if name in cases})


@pytest.mark.promise("upgrade")
def test_what_the_last_release_writes_is_read(code: Path, tmp_path: Path) -> None:
    (directory := tmp_path / "written").mkdir()
    require_read(code, directory, write_with(extract_release(LAST_RELEASE, tmp_path / "code"), directory))


@pytest.mark.parametrize("archive", sorted(path.name for path in HERE.glob("usage-*.tar.xz")))
def test_what_an_earlier_release_wrote_is_read(code: Path, archive: str, tmp_path: Path) -> None:
    shutil.unpack_archive(HERE / archive, tmp_path, filter="data")
    require_read(code, tmp_path, json.loads((tmp_path / "expected.json").read_text())["cases"])
