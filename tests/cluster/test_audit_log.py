"""The audit logs of a secured cluster say who did what to which tenant, through each interface."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

import httpx
import pymongo
import pytest
import redis

import zkv
from tests.cluster.users import PASSWORD, command, target
from tests.cluster.waits import wait_until
from zkv.client import tenant_grants
from zkv.core.access.rules import Right
from zkv.core.access.scram import make_verifier
from zkv.core.client.users import requests
from zkv.core.formats import apps, tenants
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

PROCESSES = ("coordinator", "node1", "gateway1")
ODD = 'Łódź "x"\n{"event": "login"}'


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """The user ann may write the app crm, and root may do everything."""
    data = tmp_path_factory.mktemp("audit")
    options = {name: ["--audit-log", str(data / f"{name}.audit")] for name in PROCESSES}
    with Cluster(1, data, secure=True, options=options) as running:
        with running.client(timeout_s=60) as client:
            for name, right, tables in (("ann", Right.WRITE, "documents.crm.*"), ("root", Right.ADMIN, "*")):
                client.ask(requests.grant(name, right, tables)).result()
                client.ask(requests.add_user(name, make_verifier(PASSWORD, b"salt" * 4), [name])).result()
        running.start("gateway1")
        yield running


def logged(cluster: Cluster, *shown: str, **wanted: object) -> list[tuple[Any, ...]]:
    lines = [line for path in cluster.data.glob("*.audit") for line in path.read_text().splitlines()]
    return [tuple(map(one.get, shown)) for one in map(json.loads, lines) if wanted.items() <= one.items()]


def expect(cluster: Cluster, **wanted: object) -> None:
    wait_until(lambda: logged(cluster, **wanted), f"an audit log has {wanted}")


def as_ann(cluster: Cluster, *words: str) -> None:
    environment = os.environ | {"ZKV_ADDRESS": target(cluster)}
    subprocess.run([sys.executable, "-m", "zkv", *words], env=environment, check=True)


def fill(cluster: Cluster, *names: str) -> None:
    with cluster.client(timeout_s=60) as client:
        app = client.app("crm")
        notes = app.collection("notes", per_tenant=True)
        for name in names:
            app.tenants.create(name)
            with app.tenant(name):
                notes.insert_one({"_id": 1})


def test_the_life_of_a_tenant_is_logged_with_the_claimed_purposes(cluster: Cluster, tmp_path: Path) -> None:
    fill(cluster, ODD)
    as_ann(cluster, "export", str(tmp_path / "notes.jsonl"), "--documents", "crm.notes", "--tenant", ODD)
    as_ann(cluster, "backup", str(tmp_path / "one.zkv"), "--tenant", f"crm/{ODD}")
    as_ann(cluster, "restore", str(tmp_path / "one.zkv"), "--tenant", f"crm/{ODD}", "--replace", "--yes")
    as_ann(cluster, "tenants", "drop", "crm", ODD, "--yes")
    expect(cluster, tenant=ODD, action="drop")
    changes = logged(cluster, "action", "user", "source", tenant=ODD, outcome="done")
    by = [("create", "admin.keys"), ("replace", "ann"), ("drop", "ann")]
    assert changes == [(*one, "127.0.0.1") for one in by]
    purposes = logged(cluster, "claimed_purpose", tenant=ODD, action="access", user="ann")
    assert purposes[:2] == [("zkv export",), ("zkv backup",)]
    assert logged(cluster, user="ann", all_tenants=True) == []


def test_a_report_names_each_tenant_and_a_backup_none(cluster: Cluster, tmp_path: Path) -> None:
    fill(cluster, "a", "b")
    with zkv.connect(target(cluster), timeout_s=60) as client:
        (app := client.app("crm")).collection("notes", per_tenant=True)
        app.sql("SELECT count(*) FROM notes", all_tenants=True).to_list()
    assert {("a",), ("b",)} <= {*logged(cluster, "tenant", user="ann", action="access")}
    assert command(cluster, "backup", str(tmp_path / "all.zkv")).returncode == 0
    assert logged(cluster, "all_tenants", claimed_purpose="zkv backup", has_key=True) == [(True,)]


def test_a_drop_over_two_shards_has_its_outcome(cluster: Cluster) -> None:
    fill(cluster, "large")
    border = apps.app_prefix(tenants.partition_of("crm", "large")) + tenants.DATA
    assert command(cluster, "table", "split", "documents", "--at", border.decode()).returncode == 0
    with cluster.client(timeout_s=60) as client:
        client.app("crm").tenants.drop("large")
        with client.transaction() as txn:
            txn.put("key", "value")
            client.app("crm").tenants.within(txn).create("large")
    wait_until(lambda: len(logged(cluster, tenant="large", outcome="done")) == 3, "all changes are logged")
    assert logged(cluster, "action", tenant="large", outcome="done") == [("create",), ("drop",), ("create",)]


def test_a_gateway_logs_its_users(cluster: Cluster) -> None:
    fill(cluster, "mongo", "console", "details", "raw")
    with pymongo.MongoClient(cluster.mongo_uri, username="ann", password=PASSWORD) as mongo:
        assert mongo["crm:mongo"].notes.find_one() == {"_id": 1}
    with httpx.Client(base_url=cluster.http_url, auth=("root", PASSWORD)) as http:
        http.get("/v1/console/items?kind=documents&source=crm:console.notes").raise_for_status()
        http.get("/v1/console/tenant?source=documents.crm.*&name=details").raise_for_status()
        key = quote(tenants.row_key("crm", "raw"), safe="")
        http.delete(f"/v1/tables/documents/keys/{key}").raise_for_status()
    for user, tenant in (("ann", "mongo"), ("root", "console"), ("root", "details")):
        expect(cluster, process="gateway", user=user, source="127.0.0.1", tenant=tenant, outcome="permitted")
    expect(cluster, process="gateway", user="root", tenant="raw", action="drop", outcome="forwarded")
    expect(cluster, process="node1", has_key=True, tenant="raw", action="drop", outcome="done")


def test_a_user_with_one_tenant_is_logged_as_permitted_only_there(cluster: Cluster) -> None:
    fill(cluster, "own", "other")
    with cluster.client(timeout_s=60) as client:
        tenant_grants.grant(client, "support", "crm", "own")
        client.ask(requests.add_user("sue", make_verifier(PASSWORD, b"salt" * 4), ["support"])).result()
    wait_until(lambda: httpx.get(f"{cluster.http_url}/v1/console/apps", auth=("sue", PASSWORD)).is_success, "a login")
    with pymongo.MongoClient(cluster.mongo_uri, username="sue", password=PASSWORD) as mongo:
        mongo["crm:own"].notes.find_one()
        with pytest.raises(pymongo.errors.OperationFailure):
            mongo["crm:other"].notes.find_one()
    with zkv.connect(target(cluster, "sue"), timeout_s=60) as client:
        notes = (app := client.app("crm")).collection("notes", per_tenant=True)
        with app.tenant("own"):
            notes.find_one({})
        with pytest.raises(zkv.AccessDeniedError), app.tenant("other"):
            notes.find_one({})
    for process in ("gateway", "node1"):
        accesses = logged(cluster, "tenant", "outcome", process=process, user="sue", event="tenant")
        assert accesses == [("own", "permitted"), ("other", "refused")]


def test_commands_have_their_outcomes(cluster: Cluster) -> None:
    assert command(cluster, "user", "add", "ann").returncode != 0
    with zkv.connect(target(cluster), timeout_s=60) as client, pytest.raises(zkv.AccessDeniedError):
        client.ask(requests.remove_user("root")).result()
    expect(cluster, event="refused", user="ann", command="RemoveUser", name="root", outcome="refused")
    added = logged(cluster, "user", "outcome", command="PutUser", name="ann")
    assert added == [("admin.keys", outcome) for outcome in ("permitted", "done", "permitted", "failed")]


def test_commands_at_a_gateway_have_their_outcomes(cluster: Cluster) -> None:
    with pymongo.MongoClient(cluster.mongo_uri, username="root", password=PASSWORD) as mongo:
        with pytest.raises(pymongo.errors.OperationFailure):
            mongo.admin.command("createUser", "ann", pwd=PASSWORD, roles=[])
        mongo.admin.command("createUser", "bob", pwd=PASSWORD, roles=[])
    with redis.Redis.from_url(cluster.redis_url, username="root", password=PASSWORD) as session:
        session.acl_deluser("bob")
    httpx.delete(f"{cluster.http_url}/v1/tables/missing", auth=("root", PASSWORD))
    for name, used, outcome in (
        ("ann", "createUser", "failed"),
        ("bob", "createUser", "done"),
        ("bob", "acl|setuser", "done"),
        ("missing", "DELETE /v1/tables/{table}", "failed"),
    ):
        expect(cluster, process="gateway", user="root", name=name, command=used, outcome=outcome)
