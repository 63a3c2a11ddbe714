"""`zkv queues` for the tasks of an app."""

import json
import sys
from unittest.mock import ANY

import pytest

import zkv
from tests.worker.busy_app import fill_app
from zkv.cli.main import run
from zkv.core.formats.tasks import ID_PREFIX_DIGITS
from zkv.testing import run_jobs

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

    [running] = app.jobs(state="running")
    assert "is running; to cancel it, pause" in queues(f"cancel tasks:default {running.id} --app shop", 3)
    assert "`zkv queues discard`" in queues(f"cancel tasks:default {ids[0]} --app shop", 3)
    assert "`zkv queues jobs`" in queues("cancel tasks:default my-own-id --app shop", 3)

    assert "name the queue tasks:default" in queues("requeue default --app shop --all")
    queues(f"requeue tasks:default {ids[0]} --app shop")
    queues("discard tasks:default --all --yes --app shop")
    assert [app.job(one).status().state for one in ids] == ["queued"] + ["cancelled"] * 5


def test_jobs_are_managed_without_their_code(zkv_client: zkv.Client, capsys: pytest.CaptureFixture[str]) -> None:
    def queues(words: str, code: int = 0) -> str:
        assert run(["queues", *words.split(), "--app", "desk"]) == code
        return "".join(capsys.readouterr())

    app = zkv_client.app("desk")

    @app.task
    def invoice(text: str) -> None: ...

    texts = ["a", "b" * 300, "c" * 1_200_000]
    ids = [invoice.using(delay_s=3_600 + len(text)).enqueue(text).id for text in texts]
    jobs = json.loads(queues("jobs --task invoice --state delayed --json"))
    assert [job["arguments"] for job in jobs] == [{"text": text} for text in texts]
    assert "there are more" in queues("jobs tasks:default --limit 2")
    assert queues(f"run-now tasks:default {ids[0]}") == f"queued {ids[0]}\n"
    assert "no delayed job" in queues(f"run-now tasks:default {ids[0]}", 3)

    queues("pause tasks:default")
    assert "is paused" in queues("")
    assert (app.paused_queues(), run_jobs(app)) == (["default"], 0)
    assert "are: default" in queues("pause tasks:defualt", 2)
    for words in "pause default", "cancel tasks:default --all", f"cancel tasks:default {ids[1]} --task other":
        queues(words, 2)
    queues("resume tasks:default")
    assert run_jobs(app) == 1

    queues("cancel tasks:default --all --yes --state running", 2)
    assert queues("cancel tasks:default --all --yes --task other") == "no waiting jobs of task other\n"
    assert queues(f"cancel tasks:default {ids[2]}") == f"cancelled {ids[2]}\n"
    assert queues("cancel tasks:default --all --yes") == f"cancelled {ids[1]}\n"
    assert queues("jobs") == "no jobs\n"


def test_jobs_of_tenants_are_listed_and_changed(zkv_client: zkv.Client, capsys: pytest.CaptureFixture[str]) -> None:
    def queues(words: str, code: int = 0) -> str:
        capsys.readouterr()
        assert run(["queues", *words.split(), "--app", "shop"]) == code
        return "".join(capsys.readouterr())

    def ids_of(words: str) -> list[str]:
        return [job["id"] for job in json.JSONDecoder().raw_decode(queues(f"{words} --json"))[0]]

    app, dead, chosen = zkv_client.app("shop"), [], []
    mail = app.task(name="mail", per_tenant=True, max_attempts=1)(lambda: 1 / 0)
    for name, shown in ("a", "a"), ("b c", "b%20c"), ("gone", "gone"):
        app.tenants.create(name)
        with app.tenant(name):
            dead.append(f"{mail.enqueue().id}@{shown}")
            chosen.append(f"{mail.using(id='x', delay_s=600).enqueue().id}@{shown}")
    delayed = [one[ID_PREFIX_DIGITS:] for one in chosen]
    run_jobs(app, raises=False)
    assert [(one["queue"], one["length"], one["dead"]) for one in json.loads(queues("--json"))] == [
        ("tasks:default", 3, 3)
    ]
    app.tenants.drop("gone")
    assert sorted(ids_of("jobs")) == sorted(dead[:2] + delayed[:2])
    assert [job["tenant"] for job in json.loads(queues("jobs --tenant a --json"))] == ["a", "a"]
    assert delayed[1] in queues("jobs")
    first, second = ids_of("show tasks:default")
    assert ({first, second}, ids_of(f"show tasks:default --after {first}")) == (set(dead[:2]), [second])
    assert (ids_of("show tasks:default --tenant a"), ids_of(f"show tasks:default {dead[1]}")) == (dead[:1], dead[1:2])
    queues(f"cancel tasks:default {delayed[0].partition('@')[0]}", 3)
    queues(f"cancel tasks:default {delayed[0]} --tenant a", 2)
    assert ids_of(f"show tasks:default {dead[0].partition('@')[0]} --tenant a") == dead[:1]
    assert queues(f"cancel tasks:default {chosen[0]}") == f"cancelled {chosen[0]}\n"
    assert queues(f"requeue tasks:default {dead[1]}") == f"requeued {dead[1]}\n"
    assert "no delayed jobs of tenant 'a'" in queues("run-now tasks:default --all --yes --tenant a")
    assert f"discarded {dead[0]}\n" in queues("discard tasks:default --all --yes")
    assert sorted((job.tenant, job.state) for job in app.jobs(all_tenants=True)) == [
        ("b c", "delayed"),
        ("b c", "queued"),
    ]
