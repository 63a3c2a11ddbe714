"""`app.migrate()` and `zkv migrate`, run by a user who has only the right to the app."""

import asyncio
import json
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, make_dataclass
from decimal import Decimal
from itertools import count
from pathlib import Path
from typing import Annotated, Any
from uuid import UUID, uuid4

import pytest
from bson import Decimal128
from pydantic import AfterValidator, create_model

import zkv
from tests.client.models.carts import Renamed
from tests.client.models.orders import models
from tests.cluster.users import PASSWORD, target
from zkv.client.documents import blocking as documents
from zkv.client.queues.blocking import surroundings
from zkv.client.runners import run
from zkv.core.access.rules import Right
from zkv.core.access.scram import make_verifier
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.cluster_time import ClusterTime
from zkv.core.apps.tasks.inventory import stored_schedules
from zkv.core.apps.tasks.schedules import Schedules
from zkv.core.client import operations
from zkv.core.client.users import requests as users
from zkv.documents.store.layout.collection import Namespace
from zkv.testing import Cluster, run_jobs

pytestmark = pytest.mark.cluster
NewRelease = Callable[[], zkv.App]
NAMES = [f"desk{number}" for number in range(30)]
_numbers = count()
MODULE = """import zkv
app = zkv.AsyncApp({name!r})
print("imported")
@app.collection("tickets").migration({{"subject": None}})
def copy_title(ticket):
    ticket["subject"] = ticket["title"]
"""


@dataclass
class Ticket:
    id: int
    subject: str
    fee: Decimal = Decimal(0)


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, secure=True) as started:
        with started.client(timeout_s=30) as client:
            for name in NAMES:
                client.ask(users.grant("ann", Right.WRITE, f"documents.{name}.*")).result()
            client.ask(users.add_user("ann", make_verifier(PASSWORD, bytes(16)), ["ann"])).result()
        yield started


@pytest.fixture
def release(cluster: Cluster) -> Iterator[NewRelease]:
    """Makes releases of one empty app."""
    name = NAMES[next(_numbers)]
    with ExitStack() as stack:

        def new() -> zkv.App:
            app = zkv.App(name, target(cluster), timeout_s=30)
            stack.enter_context(closing(app.client))
            return app

        yield new


def tickets_of(app: zkv.App, *indexes: zkv.Index) -> zkv.TypedCollection[Ticket]:
    tickets = app.collection("tickets", Ticket, indexes=indexes)

    @tickets.migration({"subject": {"$exists": False}})
    def copy_title(ticket: dict[str, Any]) -> None:
        ticket["subject"] = ticket["title"].lower()

    return tickets


def command(directory: Path, code: int, *arguments: str) -> str:
    words = [sys.executable, "-m", "zkv", "migrate", *arguments]
    done = subprocess.run(words, cwd=directory, capture_output=True, text=True, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout or done.stderr


def listed(findings: list[zkv.MigrationFinding]) -> dict[str, list[str]]:
    return {one.what: sorted(one.examples) for one in findings}


def test_check_shows_what_the_run_does_and_cannot_do(release: NewRelease) -> None:
    app, plain = release(), release().collection("tickets")
    tickets_of(app, zkv.Index("subject", unique=True))
    stored: Any = [{"_id": 1, "title": "a", "fee": 4.5}, {"_id": 2, "title": "A"}, {"_id": 3}, {"_id": 4, "subject": 4}]
    plain.insert_many(stored)
    plain.create_index("title")
    report = app.migrate(check=True, prune=True)
    assert listed(report.steps) == {
        "run copy_title": ["1", "2"],
        "store in the model's form": ["1", "2"],
        "build the index subject_1": [],
        "drop the index title_1": [],
    }
    assert listed(report.problems) == {
        "copy_title fails": ["3"],
        "no valid Ticket": ["4"],
        "duplicates under the unique index subject_1": ["1", "2"],
    }
    assert plain.find().to_list() == stored

    with pytest.raises(zkv.NotPossible, match=r"KeyError.*no valid Ticket.*cannot be built"):
        app.migrate(prune=True)
    assert plain.find_one({"_id": 1}) == {"_id": 1, "title": "a", "subject": "a", "fee": Decimal128("4.5")}
    assert plain.find().to_list()[2:] == stored[2:]

    plain.delete_many({"_id": {"$gt": 1}})
    assert listed(app.migrate().undeclared) == {"drop the index title_1": []}
    assert app.migrate(check=True).passed
    assert not app.migrate(check=True, prune=True).passed
    app.migrate(prune=True)
    assert plain.index_information().keys() == {"_id_", "subject_1"}


def test_check_of_a_new_app_creates_no_collection(release: NewRelease) -> None:
    tickets_of(app := release(), zkv.Index("subject"))
    assert listed(app.migrate(check=True).steps) == {"build the index subject_1": []}
    assert app.client.documents(app.name).list_collection_names() == []
    assert app.migrate().passed
    assert app.migrate(check=True).passed


def test_run_after_one_that_ended_at_its_last_document_drops_the_cached_results(release: NewRelease) -> None:
    app, old = release(), release()
    tickets = tickets_of(app).raw
    tickets.insert_one({"_id": 1, "title": "a"})

    @old.memoize(ttl_s=600, name="subjects")
    def subjects() -> list[str]:
        return tickets.distinct("subject")

    assert subjects() == []
    with pytest.raises(SystemExit):
        app.migrate(progress=lambda *_: sys.exit())
    assert app.migrate(check=True).passed
    assert subjects() == []
    assert app.migrate().steps == []
    assert subjects() == ["a"]


def test_asyncio_app_migrates_a_sharded_collection(release: NewRelease) -> None:
    app, shown = release(), list[Any]()
    tickets = tickets_of(app)
    plain = app.client.documents(app.name).create_collection("tickets", sharded=True)
    plain.insert_many({"_id": number, "title": "A"} for number in range(700))

    async def migrate() -> zkv.MigrationReport:
        async with app.aio.client:
            return await app.aio.migrate(progress=lambda *now: shown.append(now))

    assert [(one.count, len(one.examples)) for one in asyncio.run(migrate()).steps] == [(700, 5)] * 2
    assert shown[0] < shown[-1] == ("tickets", 700, 700)
    assert tickets.count_documents({"subject": "a"}) == 700


def test_command_has_exit_codes_and_json(cluster: Cluster, release: NewRelease, tmp_path: Path) -> None:
    def migrate(code: int, *arguments: str) -> str:
        return command(tmp_path, code, "--address", target(cluster), *arguments)

    app = release()
    (tmp_path / "desk.py").write_text(MODULE.format(name=app.name))
    tickets = app.collection("tickets")
    tickets.insert_many([{"_id": 1, "title": "a"}, {"_id": "b"}])
    tickets.create_index("title")
    report = json.loads(migrate(1, "desk", "--check", "--json"))
    step = {"kind": "migration", "subject": "tickets", "what": "run copy_title", "count": 1, "examples": ["1"]}
    assert (report["passed"], report["steps"]) == (False, [step | {"detail": ""}])
    assert "problem: tickets: copy_title fails (1 document, such as \"b\"): KeyError: 'title'" in migrate(1, "desk:app")
    tickets.delete_one({"_id": "b"})
    assert migrate(0, "desk", "--prune") == "passed; steps done: 0; problems: 0\n"
    assert "title_1" in tickets.index_information()
    assert "has no app" in migrate(2, "desk:other")
    assert "without .py" in migrate(2, "desk.py")


@pytest.mark.slow
def test_command_covers_the_tenants_and_names_them(cluster: Cluster, release: NewRelease, tmp_path: Path) -> None:
    def migrate(code: int, *arguments: str) -> str:
        return command(tmp_path, code, "--address", target(cluster), "desk", *arguments)

    app = release()
    (tmp_path / "desk.py").write_text(MODULE.format(name=app.name).replace('"tickets"', '"tickets", per_tenant=True'))
    tickets = app.collection("tickets", per_tenant=True, indexes=["title"])
    for name in "abc":
        app.tenants.create(name)
        with app.tenant(name):
            tickets.insert_one({"_id": 1, "title": name})
    assert "in the tenant 'b'\npassed; steps done: 1; problems: 0; tenants: 1" in migrate(0, "--tenant", "b")
    report = json.loads(migrate(0, "--json"))
    assert (report["tenants"], [one["tenants"] for one in report["steps"]]) == (3, [["a", "c"]])
    assert "has no tenant 'd'" in migrate(1, "--tenant", "d")


def test_result_that_uses_an_old_one_during_the_drop_is_dropped_too(
    release: NewRelease, monkeypatch: pytest.MonkeyPatch
) -> None:
    app, old, subject, seen = release(), release(), "old", list[str]()
    inner = old.memoize(ttl_s=600, name="inner")(lambda: subject)
    outer = old.memoize(ttl_s=600, name="outer")(lambda: inner().upper())
    mdelete = operations.mdelete

    def call_then_delete(*args: Any, **options: Any) -> Any:
        seen.append(outer())
        return mdelete(*args, **options)

    inner()
    subject = "new"
    monkeypatch.setattr(operations, "mdelete", call_then_delete)
    app.migrate()
    assert (seen[0], outer()) == ("OLD", "NEW")


def test_views_capped_collections_and_unusual_documents(cluster: Cluster, release: NewRelease) -> None:
    app = release()
    tickets, view = tickets_of(app).raw, app.collection("view", Ticket)
    others = app.collection("others")
    others.migration({"kind": "OLD"})(lambda one: one.update(kind="new"))
    options: Any = {
        "tickets": {"capped": True, "size": 10**6},
        "view": {"viewOn": "tickets", "pipeline": []},
        "others": {"collation": {"locale": "en", "strength": 2}},
    }
    tickets.count_documents({})
    with cluster.client(timeout_s=30) as admin:
        for name in options:
            documents.run(admin.ask, documents.new_store().create_collection(Namespace(app.name, name), options[name]))
    tickets.insert_one({"_id": 1, "title": "A"})
    others.insert_many({"_id": id, "kind": "old"} for id in (None, float("nan"), {"a": [1]}, "Tea", b"\0"))
    others.insert_one({"kind": "old", "text": "x" * 3_000_000})
    assert app.migrate().passed
    assert view.find().to_list() == [Ticket(1, "a")]
    assert [one["kind"] for one in others.find()] == ["new"] * 6


def test_check_lists_the_jobs_that_the_new_code_cannot_run(release: NewRelease) -> None:
    def remind(text: str) -> None:
        raise ValueError(text)

    def by_number(text: int) -> None: ...

    old, new = release(), release()
    old.task(name="dead", max_attempts=1)(remind).enqueue("a")
    with suppress(ValueError, zkv.JobFailed):
        run_jobs(old)
    gone = old.task(name="gone", queue="former", concurrency=1)(remind)
    waiting = [gone.enqueue("a").id, gone.using(delay_s=600).enqueue("b").id]
    assert gone.enqueue("c").cancel()
    changed: Any = {
        "type": by_number,
        "fewer": lambda: None,
        "more": lambda text, to: None,
        "fits": lambda text, to=1: None,
    }
    ids = {name: [old.task(name=name)(remind).enqueue("a" * 100_000).id] for name in changed}
    for name, function in changed.items():
        new.task(name=name)(function)
    del ids["fits"]
    assert old.migrate(check=True).passed
    problems = new.migrate(check=True).problems
    assert {one.subject: sorted(one.examples) for one in problems} == ids | {"gone": sorted(waiting)}


def test_only_prune_drops_undeclared_schedules(release: NewRelease) -> None:
    old, new = release(), release()
    for name in ("kept", "gone", "moved", "unscheduled"):
        old.task(name=name, cron="0 3 1 7 *")(lambda: None)
    new.task(name="kept", cron="0 4 1 7 *")(lambda: None)
    new.task(name="moved", cron="0 3 1 7 *", queue="other")(lambda: None)
    new.task(name="unscheduled")(lambda: None)
    rows, options = TaskRows(old.name, "default"), [one.options for one in old._tasks.by_name.values()]
    run(old._connection.ask, Schedules(rows, options, surroundings(), ClusterTime(surroundings())).tick())
    for found in (new.migrate().undeclared, new.migrate(check=True, prune=True).steps, new.migrate(prune=True).steps):
        assert sorted(one.subject for one in found) == ["gone", "moved", "unscheduled"]
    assert [one.task for one in run(old.client.ask, stored_schedules(rows))] == ["kept"]


def test_check_lists_results_that_the_collection_refuses(cluster: Cluster, release: NewRelease) -> None:
    tickets = tickets_of(app := release()).raw
    tickets.count_documents({})
    with cluster.client(timeout_s=30) as admin:
        options = {"validator": {"subject": {"$ne": "spam"}}}
        documents.run(admin.ask, documents.new_store().create_collection(Namespace(app.name, "tickets"), options))
    tickets.create_index("subject", unique=True, sparse=True)
    tickets.insert_many([{"_id": 1, "subject": "a"}, {"_id": 2, "title": "A"}, {"_id": 3, "title": "Spam"}])
    assert listed(app.migrate(check=True).problems) == {
        "duplicates under the existing unique index subject_1": ["1", "2"],
        "the collection refuses the result": ["3"],
    }


def test_check_lists_the_jobs_in_a_queue_that_new_workers_do_not_serve(release: NewRelease) -> None:
    old, new = release(), release()
    job = old.task(name="moved", queue="former")(lambda: None).enqueue()
    new.task(name="moved")(lambda: None)
    assert listed(new.migrate(check=True).problems) == {"no task has the queue former": [job.id]}
    new.task(name="other", queue="former")(lambda: None)
    assert new.migrate(check=True).passed


def test_command_refuses_an_address_that_it_would_ignore(cluster: Cluster, release: NewRelease, tmp_path: Path) -> None:
    (tmp_path / "desk.py").write_text(f"import zkv; app = zkv.App({release().name!r}, {target(cluster)!r})")
    with socket.create_server(("127.0.0.1", 0)) as other:
        assert "another address" in command(tmp_path, 2, "desk", "--address", f"127.0.0.1:{other.getsockname()[1]}")


def test_module_can_set_the_address_as_dotenv_does(
    cluster: Cluster, release: NewRelease, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("ZKV_ADDRESS", raising=False)
    setting = f"import os; assert os.environ.setdefault('ZKV_ADDRESS', {target(cluster)!r}) == {target(cluster)!r}\n"
    (tmp_path / "desk.py").write_text(setting + MODULE.format(name=release().name))
    assert command(tmp_path, 0, "desk").startswith("passed")


def test_command_covers_all_objects_of_its_app(cluster: Cluster, release: NewRelease, tmp_path: Path) -> None:
    app = release()
    app.task(name="mail")(lambda: None).enqueue()
    app.collection("tickets").insert_one({"title": "a"})
    backend = "backend = zkv.App(app.name); backend.task(name='mail')(lambda: None)"
    (tmp_path / "desk.py").write_text(MODULE.format(name=app.name) + backend)
    for module in ("desk:backend", "desk"):
        assert "pending: 1; problems: 0" in command(tmp_path, 1, module, "--check", "--address", target(cluster))


@pytest.mark.parametrize("place", ["", "items.0."])
def test_value_that_only_the_old_name_has_is_listed_and_kept(release: NewRelease, place: str) -> None:
    app, note, remark = release(), place + "note", place + "remark"
    things = app.collection("things", models(items=list[Renamed])[0] if place else Renamed)
    for id, name in enumerate(["remark", "note"]):
        things.raw.insert_one({"_id": id, "items": [{"id": 0, name: "a"}]} if place else {"_id": id, name: "a"})
    things.raw.update_one({"_id": 0}, {"$set": {note: "from the old release"}})
    stored = things.raw.find().to_list()

    @things.migration({note: {"$exists": True}})
    def convert_note(thing: dict[str, Any]) -> None:
        part = thing["items"][0] if place else thing
        part["remark"] = part.pop("note").upper()

    assert listed(app.migrate(check=True).problems) == {"`remark` differs from its old name `note`": ["0"]}
    with pytest.raises(zkv.NotPossible, match="differs from its old name"):
        app.migrate(old_release_stopped=True)
    assert things.raw.find_one() == stored[0]
    things.raw.update_one({"_id": 0}, {"$set": {remark: "from the old release"}})
    app.migrate(old_release_stopped=True)
    assert app.migrate(check=True).passed
    assert "note" not in str(things.raw.find().to_list())
    assert [(one.items[0] if place else one).remark for one in things.find()] == ["from the old release", "A"]


def test_prune_keeps_the_unique_rule_of_a_model_that_the_command_does_not_see(release: NewRelease) -> None:
    def with_notes() -> zkv.App:
        other = release()
        other.collection(
            "tickets", Renamed, indexes=[zkv.Index("remark", unique=True), zkv.Index({"remark": -1})]
        ).ensure_indexes()
        return other

    tickets = tickets_of(app := release())
    with_notes()
    report = app.migrate(check=True, prune=True)
    assert listed(report.problems) == {"the unique index remark_1 is not dropped": []}
    assert [(one.what, "top level" in one.detail) for one in report.steps] == [("drop the index remark_-1", True)]
    with pytest.raises(zkv.NotPossible, match="drop_index"):
        app.migrate(prune=True)
    assert tickets.raw.index_information().keys() == {"_id_", "remark_1"}
    with_notes().migrate(prune=True)
    assert [one.detail for one in app.migrate(prune=True).steps] == ["", ""]
    assert tickets.raw.index_information().keys() == {"_id_"}


@pytest.mark.parametrize("sharding", [{}, {"sharded": True}])
def test_uuid_meets_its_text_in_any_shard(release: NewRelease, sharding: Any) -> None:
    app, model, taken = release(), create_model("Thing", id=UUID, key=UUID), UUID(int=1)
    plain = app.client.documents(app.name).create_collection("things", **sharding)
    plain.insert_one({"_id": str(taken), "key": str(taken)})
    things = app.collection("things", model, indexes=[zkv.Index("key", unique=True)])

    def insert(thing: Any) -> None:
        app.transact(lambda txn: things.within(txn).insert_one(thing))

    with pytest.raises(zkv.DocumentError, match="zkv migrate"):
        insert(model(id=uuid4(), key=uuid4()))
    app.migrate(old_release_stopped=True)
    for write in (insert, things.insert_one):
        write(model(id=uuid4(), key=uuid4()))
        for thing in (model(id=taken, key=uuid4()), model(id=uuid4(), key=taken)):
            with pytest.raises(zkv.DocumentError, match="E11000"):
                write(thing)
    assert things.replace_one({"id": taken}, model(id=taken, key=taken)).matched_count == 1
    assert app.migrate().passed


def test_transactions_record_a_rename_and_refuse_the_old_name(release: NewRelease) -> None:
    app, older = release(), release()
    model = make_dataclass("Old", [("id", int), ("note", str, "")])
    new, old = app.collection("things", Renamed), older.collection("things", model)
    old.raw.insert_one({"_id": 0})
    with app.client.transaction() as txn:
        assert new.within(txn).find_one({"id": 1}) is None
        new.within(txn).insert_one(Renamed(id=1, remark="a"))
    with pytest.raises(zkv.DocumentError, match="would miss it"):
        older.client.transact(lambda txn: old.within(txn).update_one({"id": 1}, {"$set": {"note": "b"}}))
    app.migrate()
    with pytest.raises(zkv.DocumentError, match="would miss it"):
        release().collection("things", model).update_one({"id": 1}, {"$unset": {"note": 1}})


def test_migration_records_a_rename_before_it_stores_the_new_name(release: NewRelease) -> None:
    old = release().collection("things", make_dataclass("Old", [("id", int), ("note", str, "")]))
    old.raw.insert_one({"_id": 1})
    new = (app := release()).collection("things", Renamed)
    app.migrate()
    assert new.raw.find_one() == {"_id": 1, "remark": ""}
    with pytest.raises(zkv.DocumentError, match="would miss it"):
        old.update_one({"id": 1}, {"$set": {"note": "b"}})


def test_value_that_a_validator_changes_is_listed_until_a_function_stores_it(release: NewRelease) -> None:
    model = create_model("User", email=Annotated[str, AfterValidator(lambda text: text.strip("<>"))])
    people = (app := release()).collection("people", model)
    people.raw.insert_many([{"_id": 1, "email": "<ann>"}, {"_id": 2, "email": "bob"}])
    assert listed(app.migrate(check=True).problems) == {"a read changes the stored value of User.email": ["1"]}
    with pytest.raises(zkv.NotPossible, match="filters and sorts test the stored value"):
        app.migrate()
    people.migration({"email": {"$regex": "<"}})(lambda user: user.update(email=user["email"].strip("<>")))
    assert app.migrate().passed
    assert people.count_documents({"email": "ann"}) == 1
