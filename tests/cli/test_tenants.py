"""`zkv tenants`, and the other commands that name tenants."""

import json
import sys
from collections.abc import Callable
from typing import Any

import pytest

import zkv
from zkv.cli.main import run
from zkv.client import runners
from zkv.core.formats import apps, tenants
from zkv.documents.store.operations import tenant_overview
from zkv.documents.store.operations.tenant_overview import read_overview, read_ranking

pytestmark = pytest.mark.cluster
ODD = "<b>a/b.c</b>\x1b[2J\n%41 é"
Command = Callable[..., str]


@pytest.fixture
def command(zkv_client: zkv.Client, capsys: pytest.CaptureFixture[str]) -> Command:
    def run_words(*words: str, code: int = 0) -> str:
        capsys.readouterr()
        assert run(list(words)) == code
        return "".join(capsys.readouterr())

    return run_words


@pytest.fixture
def app(zkv_client: zkv.Client) -> zkv.App:
    """The tenant `large` has the most bytes, ODD the most documents, and `small` the most jobs."""
    app = zkv_client.app("billing")
    invoices, notes = app.collection("invoices", per_tenant=True), app.collection("notes", per_tenant=True)

    @app.task(name="send", per_tenant=True)
    def send() -> None:
        raise AssertionError("no worker runs")

    for name, documents, size, jobs in ("large", 4, 600_000, 0), (ODD, 9, 1, 1), ("small", 2, 1, 3), ("empty", 0, 0, 0):
        app.tenants.create(name)
        with app.tenant(name):
            for number in range(documents):
                (invoices if number else notes).insert_one({"_id": number, "text": "x" * size})
            for _ in range(jobs):
                send.enqueue()
    return app


def listed(command: Command, *words: str) -> list[Any]:
    return list(json.loads(command("tenants", "list", "billing", "--json", *words))["tenants"])


def test_tenants_are_listed_in_each_order(app: zkv.App, command: Command) -> None:
    found = [(one["name"], one["collections"], one["documents"], one["jobs"]) for one in listed(command)]
    assert found == [("large", 2, 4, 0), (ODD, 2, 9, 1), ("small", 2, 2, 3), ("empty", 0, 0, 0)]
    assert [one["estimated_bytes"] for one in listed(command)] == [pytest.approx(2_400_000, rel=0.2), None, None, None]
    assert [one["name"] for one in listed(command, "--sort", "jobs", "--limit", "2")] == ["small", ODD]
    assert [one["name"] for one in listed(command, "--sort", "name")] == [ODD, "empty", "large", "small"]
    assert "3 more" in command("tenants", "list", "billing", "--limit", "1")
    assert "too low" not in command("tenants", "list", "billing")
    assert command("tenants", "list", "other") == "app other has no tenants\n"


@pytest.mark.slow
def test_list_counts_only_the_blocks_that_it_shows(
    app: zkv.App, command: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    def counted(order: str, start: int, end: int) -> tuple[list[Any], int]:
        """Return the tenants, and the requests for them."""
        sent.clear()
        ranking = runners.run(app.client.ask, read_ranking("billing", order))
        return runners.run(ask, read_overview(ranking, start, end)).tenants, len(sent)

    def ask(request: Any, **options: Any) -> Any:
        sent.append(request)
        return app.client.ask(request, **options)

    sent: list[Any] = []
    whole = {order: counted(order, 0, 4)[0] for order in ("size", "jobs", "name")}
    monkeypatch.setattr(tenant_overview, "BLOCK_TENANTS", 1)
    first = {order: counted(order, 0, 1) for order in whole}
    assert {order: found for order, (found, _) in first.items()} == {order: some[:1] for order, some in whole.items()}
    for number in range(20):
        app.tenants.create(f"t{number}")
    assert [counted(order, 0, 1)[0] for order in whole] == [found for found, _ in first.values()]
    assert max(counted(order, 0, 1)[1] for order in whole) <= 5
    monkeypatch.setattr(tenant_overview, "BLOCK_TENANTS", 5)
    assert len({one.name for start in range(0, 24, 7) for one in counted("size", start, start + 7)[0]}) == 24
    assert "is an estimate" in command("tenants", "list", "billing")
    assert "is an estimate" not in command("tenants", "list", "billing", "--limit", "1")


def test_tenant_is_shown_with_its_collections_and_jobs(
    app: zkv.App, command: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    shown = json.loads(command("tenants", "show", "billing", ODD, "--json"))
    assert shown["collections"] == [{"collection": "invoices", "documents": 8}, {"collection": "notes", "documents": 1}]
    assert shown["jobs"] == [{"queue": "tasks:default", "task": "send", "state": "queued", "jobs": 1}]
    assert app.client.documents(shown["database"]).notes.count_documents({}) == 1
    assert "has no tenant 'nobody'" in command("tenants", "show", "billing", "nobody", code=1)
    monkeypatch.setattr(tenant_overview, "JOBS_COUNTED_MAX", 2)
    assert " 2+" in command("tenants", "show", "billing", "small")
    assert " 2+" in command("tenants", "list", "billing")


def test_name_cannot_control_the_terminal(app: zkv.App, command: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    for words in ("list", "billing"), ("show", "billing", ODD):
        text = command("tenants", *words)
        assert "<b>a/b.c</b>\\x1b[2J\\n%41 é" in text
        assert "\x1b[2J" not in text


def test_tenant_is_created_and_dropped(app: zkv.App, command: Command) -> None:
    command("tenants", "create", "billing", "new")
    assert "already has" in command("tenants", "create", "billing", "new", code=1)
    assert "--yes drops tenant 'small'" in command("tenants", "drop", "billing", "small", code=2)
    assert "small" in app.tenants
    command("tenants", "drop", "billing", "small", "--yes")
    assert "has no tenant" in command("tenants", "drop", "billing", "small", "--yes", code=1)
    command("tenants", "create", "billing", "small")
    assert [(one["documents"], one["jobs"]) for one in listed(command) if one["name"] == "small"] == [(0, 0)]
    assert "bytes of UTF-8" in command("tenants", "create", "billing", "", code=2)
    assert "name of an app" in command("tenants", "list", "billing:acme", code=2)


def test_held_jobs_are_released(app: zkv.App, command: Command) -> None:
    app.tenants.create("copy")
    held = tenants.encode_record(tenants.Record("0" * tenants.ID_DIGITS, 0, holds_jobs=True))
    app.client.put(tenants.row_key("billing", "copy"), held, table=apps.TABLE)
    assert [one["name"] for one in listed(command) if one["holds_jobs"]] == ["copy"]

    @app.task(per_tenant=True)
    def send_mail() -> None: ...

    with app.tenant("copy"):
        send_mail.enqueue()
    assert "held until `zkv tenants release-jobs billing TENANT`" in command("queues", "--app", "billing")
    assert " held " in command("queues", "jobs", "--app", "billing", "--state", "held")
    assert command("tenants", "release-jobs", "billing", "copy") == ""
    assert "were not held" in command("tenants", "release-jobs", "billing", "copy")
    command("tenants", "release-jobs", "billing", "nobody", code=1)


def test_tenant_of_a_key_is_named(app: zkv.App, command: Command) -> None:
    record = tenants.decode_record(app.client.get(tenants.row_key("billing", ODD), table=apps.TABLE) or b"")
    key = tenants.data_prefix(tenants.partition_of("billing", ODD), record.id).decode() + "any"
    located = json.loads(command("locate", key, "--table", apps.TABLE, "--json"))
    assert (located["app"], located["tenant"]) == ("billing", ODD)
    assert f"tenant {ODD!r} of app billing" in command("explain", "key", key, "--table", apps.TABLE)
    assert "tenant" not in json.loads(command("locate", key, "--json"))
    app.tenants.drop(ODD)
    assert "tenant" not in json.loads(command("locate", key, "--table", apps.TABLE, "--json"))


def test_partitions_are_not_shown_as_apps(app: zkv.App, command: Command) -> None:
    queues = json.loads(command("queues", "--app", "billing", "--json"))
    assert [(one["app"], one["length"]) for one in queues] == [("billing", 4)]
    for text in command("status"), command("top"):
        assert "\0" not in text
        assert text.count("app billing") <= 1


def test_a_database_name_without_its_escapes_is_refused_in_one_line(command: Command, app: zkv.App, tmp_path) -> None:
    path = str(tmp_path / "invoices.jsonl")
    (line,) = command("export", path, "--documents", "billing:a/b.invoices", code=1).splitlines()
    assert "Invalid database name" in line
    command("export", path, "--documents", tenants.database_of("billing", ODD) + ".invoices")
    assert len((tmp_path / "invoices.jsonl").read_text().splitlines()) == 8


def test_import_export_and_restore_reach_the_tenant_with_the_plain_name(command: Command, zkv_client, tmp_path) -> None:
    names = ["acme", "acme.shop", "acme%2Eshop", ":acme", "acme~2Eshop", "acme/shop", ODD]
    app, path, backup = zkv_client.app("crm"), tmp_path / "contacts.jsonl", str(tmp_path / "crm.zkv")
    for name in names:
        app.tenants.create(name)
    for name in names:
        path.write_text(json.dumps({"_id": name}))
        command("import", str(path), "--documents", "crm.all.contacts", "--tenant", name)
    for name in names:
        command("export", str(path), "--documents", "crm.all.contacts", "--tenant", name)
        assert json.loads(path.read_text()) == {"_id": name}
        database = json.loads(command("tenants", "show", "crm", name, "--json"))["database"]
        assert list(zkv_client.documents(database)["all.contacts"].find()) == [{"_id": name}]
    command("backup", backup, "--table", "documents")
    command("restore", backup, "--collection", "crm.all.contacts", "--tenant", names[2], "--as", "old.contacts")
    assert list(zkv_client.documents("old").contacts.find()) == [{"_id": names[2]}]
    for text in "crm:acme.shop.contacts", "crm:acme%2Eshop.contacts":
        for words in ("import", str(path), "--documents"), ("export", "--documents"):
            assert "crm~:acme~2Eshop.contacts" in command(*words, text, code=2)
        assert "can mean the tenant" in command("restore", backup, "--collection", text, "--as", "old.other", code=2)
    assert "needs --documents" in command("import", str(path), "--tenant", "acme", code=2)
    app.tenants.drop(names[2])
    command("export", "--documents", "crm:acme%2Eshop.all.contacts")


def test_a_job_reference_that_can_mean_two_tenants_is_refused(command: Command, zkv_client: zkv.Client) -> None:
    app = zkv_client.app("crm")
    task = app.task(name="send", per_tenant=True)(lambda: None)
    ids = {}
    for name in "a b", "a%20b":
        app.tenants.create(name)
        with app.tenant(name):
            ids[name] = task.enqueue().id
    cancel = ("queues", "cancel", "tasks:default", "--app", "crm")
    for written in "a%20b", "a%2Eb":
        assert "can mean the tenant" in command(*cancel, f"{ids['a b']}@{written}", code=2)
    command(*cancel, ids["a%20b"], "--tenant", "a%20b")
    assert [job.tenant for job in app.jobs(all_tenants=True)] == ["a b"]
