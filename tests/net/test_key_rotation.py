"""The steps of a rotation: files that are one step apart fit together, and old keys end."""

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from zkv.monitoring.key_holders import KeyHolder
from zkv.net.key_rotation import STEPS, next_ids, rotate
from zkv.net.keys import ADMIN_FILE, CLIENT_FILE, NODE_FILE, KeyClass, Keys, make_key_files, read_keys

CLASSES = {NODE_FILE: KeyClass.SERVER, ADMIN_FILE: KeyClass.ADMIN, CLIENT_FILE: KeyClass.CLIENT}


def files_of(directory: Path) -> dict[str, Keys]:
    found = {name: read_keys(directory / name) for name in CLASSES}
    return {name: keys for name, keys in found.items() if keys is not None}


def proves(client: Keys, server: Keys) -> KeyClass | None:
    """What a connection between the two proves; None: one side refuses the other."""
    return server.classes().get(client.public) if server.public in client.servers else None


@pytest.fixture
def steps(tmp_path: Path) -> list[dict[str, Keys]]:
    """The files before the rotation and after each step."""
    make_key_files(tmp_path)
    found = [files_of(tmp_path)]
    for number in range(1, STEPS + 1):
        expected = next_ids(tmp_path)
        assert rotate(tmp_path) == number
        found.append(files_of(tmp_path))
        assert expected == (found[-1][NODE_FILE].ids() if number > 1 else None)
    assert sorted(path.name for path in tmp_path.iterdir()) == sorted(CLASSES)
    return found


def test_files_that_are_one_step_apart_fit_together(steps: list[dict[str, Keys]]) -> None:
    for number, files in enumerate(steps):
        for other in steps[max(number - 1, 0) : number + 2]:
            found = {name: proves(keys, other[NODE_FILE]) for name, keys in files.items()}
            assert found == CLASSES, f"step {number}"


def test_the_old_keys_are_worthless_at_the_end(steps: list[dict[str, Keys]]) -> None:
    old, new = steps[0], steps[-1]
    assert {keys.public for keys in old.values()}.isdisjoint(new[NODE_FILE].classes())
    assert not {keys.secret for keys in old.values()} & {keys.secret for keys in new.values()}
    assert len(new[NODE_FILE].servers) == 1


@pytest.mark.parametrize("done", range(STEPS))
def test_a_step_that_has_failed_is_repeated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, done: int) -> None:
    """Whichever file cannot be written, the next call does the same step, and its files fit to those before it."""
    make_key_files(tmp_path / "keys")
    for _ in range(done):
        rotate(tmp_path / "keys")
    before = files_of(tmp_path / "keys")
    replace: Callable[[Path, Path], Path] = Path.replace
    for failing in range(3):
        shutil.copytree(tmp_path / "keys", copy := tmp_path / str(failing))
        calls = iter(range(100))

        def fail(path: Path, target: Path, calls: object = calls, failing: int = failing) -> Path:
            if next(calls) == failing:  # type: ignore[call-overload]  # an iterator
                raise OSError
            return replace(path, target)

        monkeypatch.setattr(Path, "replace", fail)
        with pytest.raises(OSError):
            rotate(copy)
        monkeypatch.setattr(Path, "replace", replace)
        assert rotate(copy) == done + 1
        after = files_of(copy)
        assert {name: proves(keys, after[NODE_FILE]) for name, keys in before.items()} == CLASSES
        assert {name: proves(keys, before[NODE_FILE]) for name, keys in after.items()} == CLASSES


def test_ids_show_exactly_which_files_do_not_fit_together(steps: list[dict[str, Keys]]) -> None:
    for server in [files[NODE_FILE] for files in steps]:
        for keys in [keys for files in steps for keys in files.values()]:
            assert KeyHolder("node", "n1", tuple(keys.ids())).is_cut_off_by(server.ids()) == (not proves(keys, server))
