"""pymongo and the course's program against two gateways on one cluster."""

import re
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pymongo
import pytest
from pymongo.errors import BulkWriteError, DuplicateKeyError, OperationFailure

from tests.gateway.gateways import running_gateway
from tests.shared_data import SHARED
from zkv.testing.ports import ClaimedPorts

pytestmark = pytest.mark.cluster
BOOKSHOP = Path(__file__).parents[3] / "docs/guides/bookshop.py"
COURSE = SHARED / "seed.md"


@pytest.fixture(scope="module")
def first_gateway():
    """`close` ends the gateway of `hosts`."""
    with ExitStack() as stack:
        yield stack


@pytest.fixture(scope="module")
def hosts(zkv_cluster, first_gateway):
    """The two addresses of a gateway."""
    ports = first_gateway.enter_context(ClaimedPorts(2)).ports
    hosts = [f"127.0.0.1:{port}" for port in ports]
    first_gateway.enter_context(running_gateway(zkv_cluster, "--mongo", hosts[0], "--mongo", hosts[1]))
    return hosts


@pytest.fixture(scope="module")
def client(hosts):
    with pymongo.MongoClient(hosts, replicaSet="rs0") as client:
        yield client


@pytest.fixture
def people(client):
    people = client.shop.people
    people.drop()
    people.insert_many([{"_id": number, "name": f"name{number % 10}", "age": number} for number in range(250)])
    return people


@pytest.mark.skipif(not COURSE.exists(), reason="needs public test data: the course")
@pytest.mark.parametrize("options", [["--replicaset", "rs0"], []], ids=["replica set", "hosts alone"])
def test_the_program_of_the_course_reports_no_error(hosts, options, tmp_path):
    blocks = re.findall(r"```python\n(.*?)```", COURSE.read_text(), re.DOTALL)
    program = tmp_path / "nosql_client.py"
    program.write_text(next(block for block in blocks if "class MongoDBClient" in block))
    words = [sys.executable, program, "--hosts", ",".join(hosts), "--collection", f"users{len(options)}", *options]
    run = subprocess.run([*words, "--operations", "60"], capture_output=True, text=True, timeout=120)
    assert run.returncode == 0
    assert "ERROR" not in run.stderr
    for line in ("Sharding habilitado", "Estado de sharding: {'shards': [{'_id': 'node1'", "Estado de replicaci"):
        assert line in run.stderr


def test_the_bookshop_of_the_docs_prints_what_it_prints_on_mongodb(hosts):
    run = subprocess.run(
        [sys.executable, BOOKSHOP, f"mongodb://{hosts[0]}"], capture_output=True, text=True, timeout=60
    )
    assert (run.returncode, run.stderr) == (0, "")
    assert run.stdout.splitlines() == [
        "algorithms up to 70: Algorithms",
        "sold out: Introduction to Algorithms",
        "sold 6 Designing Data-Intensive Applications",
        "sold 3 Database Internals",
        *(f"{name} has paid 140 for 2 orders" for name in ("ada", "eva", "kai")),
    ]


def test_queries_return_sorted_and_projected_batches(people):
    found = people.find({"age": {"$gte": 100}}, {"_id": 0, "age": 1}).sort("age", -1).batch_size(40)
    assert [document["age"] for document in found] == list(range(249, 99, -1))
    assert people.count_documents({"name": "name3"}) == 25
    assert sorted(people.distinct("name")) == [f"name{number}" for number in range(10)]
    totals = people.aggregate([{"$group": {"_id": "$name", "sum": {"$sum": "$age"}}}, {"$sort": {"_id": 1}}])
    assert next(totals) == {"_id": "name0", "sum": sum(range(0, 250, 10))}


def test_updates_and_deletes_report_what_they_changed(people):
    assert people.update_many({"age": {"$lt": 10}}, {"$inc": {"age": 1_000}}).modified_count == 10
    assert people.update_one({"_id": "new"}, {"$set": {"age": 1}}, upsert=True).upserted_id == "new"
    after = people.find_one_and_update({"_id": "new"}, {"$inc": {"age": 1}}, return_document=True)
    assert after == {"_id": "new", "age": 2}
    assert people.delete_many({"age": {"$gte": 1_000}}).deleted_count == 10
    assert people.estimated_document_count() == 241


def test_a_unique_index_refuses_a_second_document(people):
    people.create_index("age", unique=True)
    with pytest.raises(DuplicateKeyError):
        people.insert_one({"age": 7})
    with pytest.raises(BulkWriteError) as caught:
        people.insert_many([{"age": 7}, {"age": 1_007}, {"age": 8}], ordered=False)
    assert caught.value.details["nInserted"] == 1


def test_what_would_change_results_unnoticed_is_refused(people):
    with pytest.raises(OperationFailure) as caught:
        people.find_one({}, collation={"locale": "en", "strenght": 2})
    assert caught.value.code == 40415
    with pytest.raises(OperationFailure) as caught:
        people.database.command("find", "people", fillter={})
    assert caught.value.code == 40415


def test_a_transaction_writes_everything_or_nothing(client, people):
    with client.start_session() as session:
        with session.start_transaction():
            people.update_one({"_id": 1}, {"$set": {"age": 0}}, session=session)
            people.insert_one({"_id": "new"}, session=session)
            assert people.count_documents({"_id": "new"}) == 0
        assert people.find_one({"_id": 1})["age"] == 0
        session.start_transaction()
        people.find_one({"_id": 1}, session=session)
        people.update_one({"_id": 2}, {"$set": {"age": 0}}, session=session)
        people.update_one({"_id": 1}, {"$set": {"age": 5}})
        with pytest.raises(OperationFailure) as conflict:
            session.commit_transaction()
    assert conflict.value.has_error_label("TransientTransactionError")
    with client.start_session() as session, pytest.raises(OperationFailure) as refused, session.start_transaction():
        people.watch(session=session)
    assert refused.value.code == 263
    assert people.find_one({"_id": 2})["age"] == 2


@pytest.mark.parametrize("field", ["_id", "code"])
def test_a_transaction_does_not_count_its_insert_beside_that_of_another_client(client, field):
    seats = client.hall[f"seats_by_{field}"]
    seats.create_index("code", unique=True)
    with client.start_session() as session:
        session.start_transaction()
        seats.insert_one({"code": 0, field: 1}, session=session)
        seats.insert_one({"code": 2, field: 1})
        with pytest.raises(OperationFailure) as conflict:
            seats.count_documents({}, session=session)
    assert conflict.value.has_error_label("TransientTransactionError")


@pytest.mark.release  # pymongo waits 30 s for the gateway that has its cursor
def test_writes_and_change_streams_go_on_when_the_primary_gateway_ends(zkv_cluster, first_gateway, client):
    """The last test: the gateway of the others ends."""
    visits = client.shop.visits
    visits.insert_one({"_id": 1, "count": 0})
    stream = visits.watch(max_await_time_ms=100)
    with ClaimedPorts(1) as claimed, running_gateway(zkv_cluster, "--mongo", f"127.0.0.1:{claimed.ports[0]}"):
        second = ("127.0.0.1", claimed.ports[0])
        counted = 0
        while client.primary != second:
            visits.update_one({"_id": 1}, {"$inc": {"count": 1}})
            counted += 1
            if second in client.nodes:
                first_gateway.close()
        assert visits.find_one() == {"_id": 1, "count": counted}
        updates = [next(stream)["updateDescription"]["updatedFields"] for _ in range(counted)]
        assert updates == [{"count": number} for number in range(1, counted + 1)]
        stream.close()
        client.close()  # it tells a gateway that its sessions end, and would wait for one
