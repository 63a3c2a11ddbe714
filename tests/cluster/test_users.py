"""Users of a secured cluster: logins, rights, and changes that take effect on open connections."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import zkv
from tests.client.fake_server import open_lane
from tests.cluster.users import PASSWORD, command, target
from zkv.net.keys import CLIENT_FILE
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

TIMEOUT_S = 60.0  # far above the time of a refusal
PROCESSES = ("coordinator", "node1", "node2", "node3")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A cluster with two tables. The user ann has the right to write to one of them."""
    audit = tmp_path_factory.mktemp("audit")
    options = {name: ["--audit-log", str(audit / name)] for name in PROCESSES}
    with Cluster(nodes=3, secure=True, options=options) as running:
        with running.client() as client:
            client.create_table("orders")
            client.create_table("secrets")
            client.put("key", "value", table="secrets")
        for words in (
            ["role", "grant", "shop", "write", "orders"],
            ["user", "add", "ann", "--role", "shop"],
        ):
            ended = command(running, *words)
            assert (ended.returncode, ended.stderr) == (0, "")
        yield running


def test_a_user_reads_and_writes_its_tables_only(cluster: Cluster) -> None:
    with zkv.connect(target(cluster), timeout_s=TIMEOUT_S) as client:
        client.put("key", "value", table="orders")
        assert client.get("key", table="orders") == b"value"
        with pytest.raises(zkv.AccessDeniedError, match="user ann has no right to read table secrets"):
            client.get("key", table="secrets")
        with pytest.raises(zkv.AccessDeniedError, match="no right to write to table secrets; nothing was written"):
            client.put("key", "other", table="secrets")
        with pytest.raises(zkv.AccessDeniedError, match="no right to administer table orders"):
            client.drop_table("orders")
        with pytest.raises(zkv.AccessDeniedError, match="no right to administer the cluster"):
            client.access_rules()


def test_requests_are_checked_when_a_node_forwards_them(cluster: Cluster) -> None:
    for name in ("node1", "node2", "node3"):
        with zkv.connect(
            target(cluster).replace(",".join(cluster.addresses()), cluster.address_of(name)),
            direct=False,
            timeout_s=TIMEOUT_S,
        ) as client:
            client.mput({str(number): b"" for number in range(50)}, table="orders")
            with pytest.raises(zkv.AccessDeniedError):
                client.mget(list(map(str, range(50))), table="secrets")


@pytest.mark.parametrize(("user", "password"), [("ann", "wrong"), ("bob", "wrong")])
def test_a_wrong_login_is_refused_at_once(cluster: Cluster, user: str, password: str) -> None:
    with pytest.raises(zkv.AccessDeniedError, match="the user is unknown or the password is wrong") as refused:
        zkv.connect(target(cluster, user, password), timeout_s=TIMEOUT_S)
    assert password not in str(refused.value).replace("password is wrong", "")


def test_a_client_without_a_login_can_do_nothing(cluster: Cluster) -> None:
    with pytest.raises(zkv.AccessDeniedError, match="the client has not logged in"):
        zkv.connect(*cluster.addresses(), keys=cluster.data / CLIENT_FILE, timeout_s=TIMEOUT_S)


def test_a_change_takes_effect_on_open_connections(cluster: Cluster) -> None:
    with zkv.connect(target(cluster), timeout_s=TIMEOUT_S) as client:
        client.put("key", "value", table="orders")
        open_lane(client, "key", "orders")
        assert command(cluster, "role", "revoke", "shop", "write", "orders").returncode == 0
        with pytest.raises(zkv.AccessDeniedError):
            client.put("key", "value", table="orders")
        assert command(cluster, "role", "grant", "shop", "write", "orders").returncode == 0
        client.put("key", "value", table="orders")
        assert command(cluster, "user", "passwd", "ann", password="new").returncode == 0
        with pytest.raises(zkv.AccessDeniedError):
            client.put("key", "value", table="orders")
        assert command(cluster, "user", "passwd", "ann").returncode == 0


def test_commands_take_the_password_from_the_environment(cluster: Cluster) -> None:
    address = target(cluster).replace(":correct%20horse", "")
    environment = os.environ | {"ZKV_ADDRESS": address, "ZKV_PASSWORD": PASSWORD}
    words = [sys.executable, "-m", "zkv", "put", "key", "value", "--table"]
    run = lambda table: subprocess.run([*words, table], env=environment, capture_output=True, text=True, check=False)  # noqa: E731
    assert run("orders").returncode == 0
    refused = run("secrets")
    assert (refused.returncode, "no right to write to table secrets" in refused.stderr) == (1, True)
    assert PASSWORD not in refused.stderr


def test_lists_show_no_secret(cluster: Cluster) -> None:
    users, roles = command(cluster, "user", "list", "--json"), command(cluster, "role", "list", "--json")
    assert json.loads(users.stdout) == {"users": [{"name": "ann", "roles": ["shop"], "passwords": 1}]}
    assert json.loads(roles.stdout) == {"grants": [{"role": "shop", "right": "write", "tables": "orders"}]}


def test_a_token_can_have_a_ttl(cluster: Cluster) -> None:
    token = command(cluster, "user", "token", "ann", "--ttl", "30d").stdout
    with cluster.client() as client:
        assert client.access_rules().user_of(bytes.fromhex(token)) == "ann"
    assert "at most 3650 days, not 0s" in command(cluster, "user", "token", "ann", "--ttl", "0s").stderr


def test_the_audit_log_has_logins_refusals_and_commands_without_secrets(cluster: Cluster) -> None:
    options = [cluster.command(name) for name in PROCESSES]
    text = "".join(Path(words[words.index("--audit-log") + 1]).read_text() for words in options)
    entries = [json.loads(line) for line in text.splitlines()]
    found = [(entry["event"], entry["user"], entry["source"]) for entry in entries]
    assert {("login", "ann", "127.0.0.1"), ("login refused", "bob", "127.0.0.1")} <= {*found}
    refused = {(entry["right"], entry["table"]) for entry in entries if entry["event"] == "refused"}
    assert {("read", "secrets"), ("write", "secrets"), ("admin", "orders"), ("admin", "the cluster")} <= refused
    commands = [entry for entry in entries if entry["event"] == "command"]
    assert ("PutUser", "ann") in [(entry["command"], entry.get("name")) for entry in commands]
    with cluster.client() as client:
        rules = client.access_rules()
    (verifier,) = [user.verifier for user in rules.policy.users]
    assert [secret for secret in (PASSWORD, str(verifier.salt), rules.token("ann").hex()) if secret in text] == []


@pytest.mark.release
def test_a_backup_brings_users_and_roles_into_another_cluster(cluster: Cluster, tmp_path: Path) -> None:
    path = str(tmp_path / "backup.zkv")
    assert command(cluster, "backup", path).returncode == 0
    with Cluster(nodes=1, secure=True) as other:
        assert command(other, "role", "grant", "shop", "admin", "*").returncode == 0
        refused = command(other, "restore", path)
        assert refused.returncode != 0
        assert "role shop" in refused.stderr
        assert "orders" not in command(other, "tables").stdout
        restored = command(other, "restore", path, "--replace")
        assert restored.returncode == 0, restored.stderr
        assert command(other, "role", "list").stdout == command(cluster, "role", "list").stdout
        with zkv.connect(target(other), timeout_s=TIMEOUT_S) as client:
            client.put("key", "value", table="orders")
            with pytest.raises(zkv.AccessDeniedError):
                client.get("key", table="secrets")


def test_users_are_not_restored_into_a_cluster_without_keys(cluster: Cluster, tmp_path: Path) -> None:
    path = str(tmp_path / "backup.zkv")
    assert command(cluster, "backup", path).returncode == 0
    with Cluster(nodes=1) as plain:
        words = [sys.executable, "-m", "zkv", "restore", path, "--address", plain.address]
        refused = subprocess.run(words, capture_output=True, text=True, check=False)
        assert refused.returncode != 0
        assert "--no-users" in refused.stderr
        subprocess.run([*words, "--no-users"], check=True)
        with plain.client() as client:
            assert client.get("key", table="secrets") == b"value"
