"""`zkv queues` for the tasks of an app."""

import json
import sys
from unittest.mock import ANY

import pytest

import zkv
from tests.worker.busy_app import fill_app
from zkv.cli.main import run

pytestmark = pytest.mark.cluster
ERROR = "[bold]\x1b[2J\nid of no letter"


def test_tasks_are_listed_and_their_dead_letters_changed(
    zkv_client: zkv.Client, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def queues(words: str, code: int = 0) -> str:
        capsys.readouterr()
        assert run(["queues", *words.split()]) == code
        return "".join(capsys.readouterr())

    assert (queues("workers"), queues("running --json")) == ("no worker runs tasks\n", "[]\n")
    app = zkv_client.app("shop")
    ids = fill_app(app, "mail", [ERROR] * 6)
    queue = {"app": "shop", "queue": "tasks:default"}
    worker = {**queue, "worker": "web1:42", "started_at": ANY}
    assert json.loads(queues("workers --json")) == [{**worker, "slots": 8, "running": 1}]
    assert json.loads(queues("running --app shop --json")) == [{**worker, "task": "purge", "id": ANY, "attempt": 1}]
    assert queues("schedules").split()[-2].endswith("-02-29T02:00:00Z")
    assert queues("schedules --app blog --json") == "[]\n"

    show = "show tasks:default --app shop"
    letters = {letter["id"]: letter for letter in json.loads(queues(f"{show} --json"))}
    assert list(letters) == sorted(ids)
    first = letters[ids[0]]
    assert (first["task"], json.loads(first["value"])) == ("mail", {"args": {"error": ERROR}})
    assert json.loads(queues(f"{show} {ids[0]} --json")) == [first]
    with monkeypatch.context() as patch:
        patch.setattr(sys.stdout, "isatty", lambda: True)
        table, whole = queues(show), queues(f"{show} {ids[0]}")
    times = [letters[line.split()[0]]["failed_at"] for line in table.splitlines()[1:7]]
    assert times == sorted(times, reverse=True)
    assert all("[bold]" in text and "\x1b[2J" not in text and "\nid of" not in text for text in (table, whole))
    assert "raise ValueError(error)" in whole
    queues(f"{show} unknown", 3)
    queues(f"{show} {ids[0]} --after {ids[1]}", 2)

    assert "name the queue tasks:default" in queues("requeue default --app shop --all")
    queues(f"requeue tasks:default {ids[0]} --app shop")
    queues("discard tasks:default --all --yes --app shop")
    assert [app.job(one).status().state for one in ids] == ["queued"] + ["cancelled"] * 5
