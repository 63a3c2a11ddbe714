"""A node that finds damage again and again does not restart for ever."""

import os

import pytest

from zkv.server import damage_restart
from zkv.storage.errors import CorruptionError, DamagedRows


def test_restarts_end_unless_they_are_of_use(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "environ", dict(os.environ))
    monkeypatch.setattr(os, "execve", lambda program, arguments, variables: os.environ.update(variables))
    monkeypatch.setattr(damage_restart, "end_logging", lambda: None)
    for was_of_use in (False, False, False, True, False, False):
        damage_restart.restart(DamagedRows("a bad block"), was_of_use=was_of_use)
    with pytest.raises(CorruptionError, match="damaged again after 3 repairs"):
        damage_restart.restart(DamagedRows("a bad block"), was_of_use=False)
