"""MongoDB's commands about users give no more rights than they name."""

import asyncio

import pymongo
import pytest

from tests.gateway.mongo.secured import Secured, frame
from zkv.core.access.rules import CLUSTER, Right
from zkv.documents.errors import Code
from zkv.testing import Cluster

PLACES = ("documents.shop.people", "documents.shop2.people", "documents", "default", CLUSTER)


def create(secured: Secured, *roles: object, **fields: object) -> dict:
    return secured.run("admin", {"createUser": "ada", "pwd": "secret", "roles": list(roles), **fields})


def rights(secured: Secured) -> list[str]:
    """The highest right of ada on each of PLACES."""
    permits = secured.access.rules.permits
    return [["-", *(right for right in Right if permits("ada", right, place))][-1] for place in PLACES]


@pytest.mark.parametrize(
    ("roles", "wanted"),
    [
        ([], "- - - - -"),
        (["read"], "read - - - -"),
        (["readWrite", {"role": "read", "db": "shop2"}], "write read - - -"),
        (["readWrite", "dbAdmin"], "admin - - - -"),
        (["dbOwner"], "admin - - - -"),
        ([{"role": "readWriteAnyDatabase", "db": "admin"}], "write write - - -"),
        ([{"role": "root", "db": "admin"}], "admin admin admin admin admin"),
        ([{"role": "browser", "db": "admin"}], "read - - - -"),
    ],
)
def test_roles_become_rights(secured: Secured, roles: list[object], wanted: str) -> None:
    assert create(secured, *roles)["ok"]
    assert rights(secured) == wanted.split()
    [user] = secured.ok("admin", {"usersInfo": "ada"})["users"]
    named = [{"role": role, "db": "shop"} if isinstance(role, str) else role for role in roles]
    assert sorted(user["roles"], key=str) == sorted(named, key=str)


@pytest.mark.rule(45)
@pytest.mark.parametrize(
    "fields",
    [
        *({"roles": [name]} for name in ("dbAdmin", "userAdmin", "root", "admin", "readAnyDatabase")),
        *({"roles": [{"role": "read", "db": name}]} for name in ("*", "", "shop.people", "a@b")),
        *({"roles": [{"role": name, "db": "admin"}]} for name in ("clusterMonitor", "dbAdmin@shop", "backup")),
        {"roles": ["read", "dbAdmin"]},
        {"roles": ["dbAdmin", {"role": "readWrite", "db": "sho"}]},
        {"roles": ["readWrite", {"role": "dbAdminAnyDatabase", "db": "admin"}]},
        {"authenticationRestrictions": [{"clientSource": ["127.0.0.1"]}]},
        {"mechanisms": ["SCRAM-SHA-1"]},
        {"digestPassword": False},
        {"pwd": ""},
        {"createUser": "reader"},
    ],
    ids=str,
)
def test_what_cannot_be_mapped_changes_nothing(secured: Secured, fields: dict) -> None:
    before = secured.access.rules.policy
    assert not create(secured, "read", **fields)["ok"]
    assert secured.access.rules.policy == before


def test_a_role_that_an_operator_has_widened_is_refused(secured: Secured) -> None:
    secured.grant("read@shop", (Right.READ, "*"))
    assert create(secured, "read")["code"] == Code.IllegalOperation


def test_writes_cannot_be_revoked_while_db_admin_permits_them(secured: Secured) -> None:
    create(secured, "readWrite", "dbAdmin", "read")
    assert secured.run("admin", {"revokeRolesFromUser": "ada", "roles": ["readWrite"]})["code"] == Code.IllegalOperation
    secured.ok("admin", {"revokeRolesFromUser": "ada", "roles": ["readWrite", "dbAdmin"]})
    assert rights(secured)[0] == "read"


def test_a_grant_does_not_undo_a_concurrent_revocation(secured: Secured) -> None:
    create(secured, "readWrite")
    revoke = {"revokeRolesFromUser": "ada", "roles": ["readWrite"], "$db": "shop"}
    grant = {"grantRolesToUser": "ada", "roles": [{"role": "read", "db": "shop2"}], "$db": "shop"}
    tasks = [secured.loop.create_task(secured.send("admin", frame(one), at)) for at, one in enumerate((revoke, grant))]
    secured.loop.run_until_complete(asyncio.wait(tasks))
    assert rights(secured)[:2] == ["-", "read"]


@pytest.mark.parametrize(("home", "other"), [("shop", "blog"), ("shop", "admin"), ("admin", "shop")])
def test_only_its_own_database_finds_a_user(secured: Secured, home: str, other: str) -> None:
    given = [{"role": "read", "db": "shop"}]
    create(secured, *given, **{"$db": home})
    changes = [{name: "ada", "roles": given} for name in ("revokeRolesFromUser", "grantRolesToUser", "updateUser")]
    for command in (*changes, {"updateUser": "ada", "pwd": "new"}, {"dropUser": "ada"}):
        for asked, database, is_found in (
            *[(asked, one, one == home) for asked in ("ada", 1) for one in (home, other)],
            *[(asked, other, True) for asked in ({"user": "ada", "db": home}, {"forAllDBs": True})],
        ):
            users = secured.ok("admin", {"usersInfo": asked, "$db": database})["users"]
            assert [one["db"] for one in users if one["user"] == "ada"] == [home] * is_found
        assert secured.run("admin", command | {"$db": other})["code"] == Code.UserNotFound
        secured.ok("admin", command | {"$db": home})


def test_a_user_without_a_recorded_database_belongs_to_admin_and_those_of_its_roles(secured: Secured) -> None:
    secured.ok("admin", {"grantRolesToUser": "none", "roles": [{"role": "read", "db": "shop"}], "$db": "admin"})
    assert secured.run("admin", {"dropUser": "none", "$db": "blog"})["code"] == Code.UserNotFound
    secured.ok("admin", {"dropUser": "none"})


@pytest.mark.parametrize(
    "command",
    [
        {"collMod": "people", "validator": {}},
        {"collMod": "people", "validationLevel": "off"},
        {"collMod": "people", "validationAction": "warn"},
        {"insert": "people", "documents": [{}], "bypassDocumentValidation": True},
        {"update": "people", "updates": [{"q": {}, "u": {}, "upsert": True}], "bypassDocumentValidation": True},
        {"findAndModify": "people", "update": {}, "upsert": True, "bypassDocumentValidation": True},
        {"aggregate": "pets", "pipeline": [{"$out": "people"}], "cursor": {}, "bypassDocumentValidation": True},
        {"aggregate": "pets", "pipeline": [{"$merge": "people"}], "cursor": {}, "bypassDocumentValidation": True},
    ],
    ids=str,
)
def test_read_write_cannot_pass_a_validator(secured: Secured, command: dict) -> None:
    secured.ok("admin", {"create": "people", "validator": {"name": {"$exists": True}}})
    secured.insert("shop.pets", {})
    create(secured, "readWrite", {"role": "dbOwner", "db": "blog"})
    assert secured.run("ada", command)["code"] == Code.Unauthorized
    assert secured.run("ada", {"insert": "people", "documents": [{}]})["writeErrors"][0]["code"] == 121
    secured.ok("database", command)
    secured.ok("admin", {"grantRolesToUser": "ada", "roles": ["dbAdmin"]})
    secured.ok("ada", command)


def test_a_client_without_a_login_adds_no_further_user(secured: Secured) -> None:
    secured.access.options = secured.access.options._replace(serves_anonymous=True)
    assert secured.run("", {"createUser": "ada", "pwd": "secret", "roles": []})["code"] == Code.Unauthorized


def test_credentials_are_refused(secured: Secured) -> None:
    assert secured.run("admin", {"usersInfo": 1, "showCredentials": True})["code"] == Code.NotImplemented


def test_a_user_sees_only_its_own_roles(secured: Secured) -> None:
    asked = {"rolesInfo": ["reader", "writer"], "showPrivileges": True, "$db": "admin"}
    [role] = secured.ok("reader", asked)["roles"]
    assert role["privileges"][0]["resource"] == {"db": "shop", "collection": "people"}
    assert len(secured.ok("admin", asked)["roles"]) == 2


@pytest.mark.cluster
@pytest.mark.release
def test_a_driver_manages_the_users_of_a_real_cluster() -> None:
    def code_of_insert(password: str) -> int | None:
        with pymongo.MongoClient(cluster.mongos_uri, username="app", password=password, authSource="shop") as app:
            try:
                app.shop.people.insert_one({})
            except pymongo.errors.OperationFailure as error:
                return error.code
        return 0

    with Cluster(nodes=1, gateways=1, secure=True) as cluster:
        with pymongo.MongoClient(cluster.mongo_uri) as first:
            first.admin.command("createUser", "root", pwd="root", roles=["root"])
        with pymongo.MongoClient(cluster.mongo_uri, username="root", password="root") as root:
            root.shop.command("createUser", "app", pwd="one", roles=["read"])
            assert code_of_insert("one") == Code.Unauthorized
            root.shop.command("grantRolesToUser", "app", roles=["readWrite"])
            assert code_of_insert("one") == 0
            root.shop.command("updateUser", "app", pwd="two")
            assert (code_of_insert("one"), code_of_insert("two")) == (Code.AuthenticationFailed, 0)
            root.shop.command("dropUser", "app")
            assert code_of_insert("two") == Code.AuthenticationFailed
