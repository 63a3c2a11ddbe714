"""The cluster knows whether a collection is shared or per tenant. Each `program` has a client of its own."""

from collections.abc import Callable, Iterator

import pytest
from typer.testing import CliRunner

import zkv
from zkv.cli.data.tenants import app as commands
from zkv.cli.main import run
from zkv.client.migrations import adoption
from zkv.core.formats import upkeep
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.catalogue import placements
from zkv.documents.store.catalogue.placements import Stored

pytestmark = pytest.mark.cluster
Program = Callable[[], zkv.App]
IS_PER_TENANT = r"tickets of app billing is per_tenant, not shared.*per_tenant=True"
IS_SHARED = r"tickets of app billing is shared, not per_tenant.*zkv tenants adopt"


@pytest.fixture
def program(app: zkv.App) -> Iterator[Program]:
    opened: list[zkv.App] = []

    def start() -> zkv.App:
        opened.append(zkv.App("billing", timeout_s=30))
        return opened[-1]

    yield start
    for one in opened:
        one.client.close()


def fill(app: zkv.App, *, per_tenant: bool) -> zkv.Collection:
    tickets = app.collection("tickets", per_tenant=per_tenant)
    with app.tenant("a"):
        tickets.insert_one({"_id": 1, "org": "a"})
    return tickets


def names(app: zkv.App) -> dict[str, list[str]]:
    return {one: app.client.documents(one).list_collection_names() for one in ("billing", "billing:a", "billing:b")}


def adopt(app: zkv.App, progress=lambda *_: None) -> None:
    adoption.adopt(app.client, "billing", ["tickets"], "org", progress)


@pytest.mark.parametrize("is_recorded", [True, False], ids=["by_an_app", "by_a_driver_or_an_older_program"])
@pytest.mark.parametrize("per_tenant", [True, False])
def test_a_program_that_declares_the_other_placement_is_refused(app, program, per_tenant, is_recorded):
    if is_recorded:
        fill(app, per_tenant=per_tenant)
    else:
        app.client.documents("billing:a" if per_tenant else "billing").tickets.insert_one({})
    before, script = names(app), program()
    tickets = script.collection("tickets", per_tenant=not per_tenant)
    calls = [
        lambda: tickets.count_documents({}),
        lambda: tickets.find_one({"_id": 1}),
        lambda: tickets.insert_one({}),
        lambda: tickets.update_one({}, {"$set": {"n": 1}}, upsert=True),
        lambda: script.transact(lambda txn: tickets.within(txn).insert_one({})),
    ]
    for call in calls:
        with script.tenant("b"), pytest.raises(zkv.InvalidRequest, match=IS_PER_TENANT if per_tenant else IS_SHARED):
            call()
    assert [(one.kind, one.subject) for one in script.migrate(check=True).problems] == [("placement", "tickets")]
    with pytest.raises(zkv.NotPossible, match="tickets"):
        script.migrate()
    assert names(app) == before


@pytest.mark.parametrize("per_tenant", [True, False])
def test_a_join_of_an_undeclared_name_with_the_other_placement_is_refused(app, program, per_tenant):
    fill(app, per_tenant=per_tenant)
    script = program()
    notes = script.collection("notes", per_tenant=not per_tenant)
    graph = {"startWith": "$_id", "connectFromField": "_id", "connectToField": "_id", "as": "found"}
    lookup = {"$lookup": {"from": "tickets", "localField": "_id", "foreignField": "_id", "as": "found"}}
    stages = [lookup, {"$graphLookup": {"from": "tickets", **graph}}, {"$unionWith": "tickets"}]
    with script.tenant("a"):
        notes.insert_one({"_id": 1})
        before = names(app)
        for stage in [*stages, {"$out": "tickets"}, {"$merge": "tickets"}]:
            with pytest.raises(zkv.InvalidRequest, match=IS_PER_TENANT if per_tenant else IS_SHARED):
                list(notes.aggregate([stage]))
        assert names(app) == before
        script.collection("tickets", per_tenant=per_tenant)
        assert [len(one["found"]) for one in notes.aggregate([lookup])] == [1]


@pytest.mark.parametrize("per_tenant", [True, False])
def test_a_read_binds_no_name_and_learns_of_a_later_creation(app, program, per_tenant):
    script = program()
    tickets = script.collection("tickets", per_tenant=not per_tenant)
    with script.tenant("b"):
        assert tickets.count_documents({}) == 0
        fill(app, per_tenant=per_tenant)
        with pytest.raises(zkv.InvalidRequest, match=IS_PER_TENANT if per_tenant else IS_SHARED):
            tickets.count_documents({})


@pytest.mark.rule(110)
def test_a_tenant_that_gets_the_name_just_before_a_shared_creation_wins(app, program, monkeypatch):
    script, before_creation = program(), placements.Placements.before_creation

    def late(self, namespace):
        checks = yield from before_creation(self, namespace)
        monkeypatch.undo()
        fill(app, per_tenant=True)
        return checks

    monkeypatch.setattr(placements.Placements, "before_creation", late)
    with pytest.raises(zkv.InvalidRequest, match=IS_PER_TENANT):
        fill(script, per_tenant=False)
    assert names(app) == {"billing": [], "billing:a": ["tickets"], "billing:b": []}


def test_a_shared_creation_just_before_the_record_wins(app, program, monkeypatch):
    script, change = program(), Stored.change

    def late(self, value):
        monkeypatch.undo()
        fill(app, per_tenant=False)
        return change(self, value)

    monkeypatch.setattr(Stored, "change", late)
    with pytest.raises(zkv.InvalidRequest, match=IS_SHARED):
        fill(script, per_tenant=True)
    assert names(app) == {"billing": ["tickets"], "billing:a": [], "billing:b": []}


def test_the_old_release_serves_until_the_new_one_migrates(app, program):
    old, new = fill(app, per_tenant=False), program()
    tickets, source = new.collection("tickets", per_tenant=True), new.client.documents("billing").tickets
    adopt(program())
    assert [one.kind for one in new.migrate(check=True).steps] == ["placement"]
    assert new.migrate(tenant="a").passed
    assert app.migrate().passed
    with new.tenant("a"):
        assert old.count_documents({}) == tickets.count_documents({}) == 1
    new.migrate()
    assert new.migrate(check=True).passed
    with pytest.raises(zkv.InvalidRequest, match=IS_PER_TENANT):
        old.insert_one({})
    assert source.count_documents({}) == 1
    source.drop()
    with pytest.raises(zkv.InvalidRequest, match=IS_PER_TENANT):
        old.count_documents({})


@pytest.mark.parametrize("is_adopted", [True, False])
def test_a_collection_that_the_client_has_cached_is_refused_too(app, program, is_adopted):
    new, old = program(), program()
    new.collection("tickets", per_tenant=True)
    fill(app, per_tenant=not is_adopted)
    if is_adopted:
        adopt(program())
        new.migrate()
    tickets, source = old.collection("tickets"), old.client.documents("billing").tickets
    calls = [
        lambda: tickets.find_one({"_id": 1}),
        lambda: tickets.insert_one({}),
        lambda: old.transact(lambda txn: tickets.within(txn).insert_one({})),
    ]
    for call in calls:
        source.insert_one({})
        with pytest.raises(zkv.InvalidRequest, match=IS_PER_TENANT):
            call()


def test_a_write_to_the_source_after_its_adoption_stops_the_migration(app, program):
    old, new = fill(app, per_tenant=False), program()
    new.collection("tickets", per_tenant=True)
    adopt(program())
    old.insert_one({"_id": 2, "org": "a"})
    with pytest.raises(zkv.NotPossible, match="has changed since its adoption"):
        new.migrate()
    adopt(program())
    assert new.migrate().passed


def test_the_copies_of_an_interrupted_adoption_do_not_serve(app, program, monkeypatch):
    old, new = fill(app, per_tenant=False), program()
    monkeypatch.setattr(adoption._Copy, "require_unchanged", lambda *_: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        adopt(program())
    with new.tenant("a"), pytest.raises(zkv.InvalidRequest, match=IS_SHARED):
        new.collection("tickets", per_tenant=True).count_documents({})
    assert old.count_documents({}) == 1


def test_an_adoption_without_a_record_serves_a_tenant_without_a_copy(app, program):
    for database in ("billing", "billing:a"):
        app.client.documents(database).tickets.insert_one({})
    new = program()
    with new.tenant("b"):
        new.collection("tickets", per_tenant=True).insert_one({})
    assert [one.kind for one in new.migrate().steps] == ["placement"]


def test_a_placement_can_be_changed_on_purpose(app, program, monkeypatch):
    monkeypatch.setattr(placements, "TRUSTED_MS", 0)
    tickets, share = fill(app, per_tenant=True), ["share", "billing", "tickets"]
    assert "drop it in each tenant" in str(CliRunner().invoke(commands, share).exception)
    with app.tenant("a"):
        tickets.drop()
    assert CliRunner().invoke(commands, share).exit_code == 0
    shared = fill(program(), per_tenant=False)
    with app.tenant("a"), pytest.raises(zkv.InvalidRequest, match=IS_SHARED):
        tickets.count_documents({})
    shared.drop()
    fill(app, per_tenant=True)


def test_a_read_of_an_absent_collection_is_one_request_once_the_placement_is_known(app, monkeypatch):
    monkeypatch.setattr(placements, "TRUSTED_MS", 10**9)
    tickets, plans = fill(app, per_tenant=True), app.collection("plans")
    plans.count_documents({})
    monkeypatch.delattr(placements, "read_rows")
    monkeypatch.delattr(placements, "names_in_tenants")
    with app.tenant("b"):
        assert tickets.count_documents({}) == plans.count_documents({}) == 0
        tickets.insert_one({})


def test_a_restore_brings_back_the_placements_of_its_time(app, program, tmp_path):
    before, after, new = str(tmp_path / "before.zkv"), str(tmp_path / "after.zkv"), program()
    fill(app, per_tenant=False)
    assert run(["backup", before, "--table", "documents"]) == 0
    adopt(program())
    new.collection("tickets", per_tenant=True)
    new.migrate()
    assert run(["backup", after, "--table", "documents"]) == 0
    assert run(["restore", before, "--app", "billing", "--replace", "--yes"]) == 0
    assert program().collection("tickets").count_documents({}) == 1
    assert run(["restore", after, "--app", "billing", "--as", "copy"]) == 0
    with pytest.raises(zkv.InvalidRequest, match="is per_tenant"):
        program().client.app("copy").collection("tickets").count_documents({})


def test_a_restored_tenant_shows_the_placement_in_an_empty_cluster(app, program, tmp_path):
    fill(app, per_tenant=True)
    path = str(tmp_path / "a.zkv")
    assert run(["backup", path, "--tenant", "billing/a"]) == 0
    app.client.delete_range(start=b"\0", table="documents")
    assert run(["restore", path, "--tenant", "billing/a", "--as", "c"]) == 0
    with pytest.raises(zkv.InvalidRequest, match=IS_PER_TENANT):
        program().collection("tickets").count_documents({})


@pytest.fixture
def crowded(app, monkeypatch) -> zkv.Database:
    """The database of the tenant `a`. A sample shows only its first name, and a program has searched the others."""
    monkeypatch.setattr(placements, "_SAMPLE_ROWS", 1)
    database = app.client.documents("billing:a")
    for name in ("a1", "a2"):
        database[name].insert_one({})
    assert app.collection("plans").count_documents({}) == 0
    return database


def forget_records(app: zkv.App) -> None:
    """Leave the rows that a release without records has stored."""
    records = upkeep.app_key("billing")
    app.client.delete_range(start=records + b"\0", end=after_prefix(records), table="documents")


def assert_refused(script: zkv.App) -> None:
    tickets = script.collection("tickets")
    for call in (lambda: tickets.count_documents({})), lambda: tickets.insert_one({}):
        with pytest.raises(zkv.InvalidRequest, match=IS_PER_TENANT):
            call()
    assert [one.kind for one in script.migrate(check=True).problems] == ["placement"]


@pytest.mark.parametrize(
    "create",
    [
        lambda _, database: database.tickets.insert_one({}),
        lambda _, database: list(database.a2.aggregate([{"$out": "tickets"}])),
        lambda app, database: app.client.transact(lambda txn: database.tickets.within(txn).insert_one({})),
    ],
)
def test_a_name_beyond_the_sample_is_refused_without_a_further_search(app, crowded, program, monkeypatch, create):
    create(app, crowded)
    monkeypatch.delattr(placements, "record_all_names")
    assert_refused(program())


@pytest.mark.parametrize("by_migration", [False, True])
def test_names_without_records_are_searched_once(app, crowded, program, monkeypatch, by_migration):
    crowded.tickets.insert_one({})
    forget_records(app)
    if by_migration:
        program().migrate()
    else:
        assert_refused(program())
    monkeypatch.delattr(placements, "record_all_names")
    assert_refused(program())
    program().collection("plans").insert_one({})


def test_a_tenant_s_name_outlasts_the_shared_collection_that_it_was_copied_from(app, crowded, program):
    shared = fill(app, per_tenant=False)
    crowded.tickets.insert_one({})
    assert program().collection("tickets").count_documents({}) == 1
    shared.drop()
    assert_refused(program())


def test_a_restored_tenant_s_name_is_refused_beyond_the_sample(app, crowded, program, tmp_path):
    crowded.tickets.insert_one({})
    assert run(["backup", path := str(tmp_path / "a.zkv"), "--tenant", "billing/a"]) == 0
    crowded.tickets.drop()
    app.client.delete(placements.record_key("billing", "tickets"), table="documents")
    assert run(["restore", path, "--tenant", "billing/a", "--as", "c"]) == 0
    assert_refused(program())
