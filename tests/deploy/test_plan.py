"""What `zkv install` writes and refuses, with a directory as the host."""

import json
import shutil
from datetime import UTC, datetime
from pathlib import Path

import pytest
from msgspec.structs import replace
from typer.main import get_command

from zkv.cli.main import app_for, run
from zkv.cli.options import add_keys_option
from zkv.cli.processes.config_file import file_settings
from zkv.cli.processes.planned_settings import check_plan
from zkv.deploy import installation
from zkv.deploy.bundle import parse_bundle
from zkv.deploy.cluster_directory import write_bundles
from zkv.deploy.plan import RECORD, Machine, Plan, Request, make_plan
from zkv.deploy.private_files import as_json
from zkv.errors import StartError, Unavailable


class Host:
    def __init__(self, root: Path, bundle: Path) -> None:
        self.root, self.data, self.bundle = root, root / "data", parse_bundle(bundle.read_bytes(), "")
        self.machine = Machine(Path("/opt/zkv/bin/python"), "1", 16, 64 << 30, root)

    def write(self, path: Path | str, text: str = "") -> None:
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def edit(self, role: str, old: str, new: str) -> None:
        path = self.root / f"etc/zkv/{role}.toml"
        path.write_text(path.read_text().replace(old, new))

    def install(self, **options: object) -> Plan:
        plan = make_plan(Request(**{"bundle": self.bundle, "data": self.data, **options}), self.machine)
        for path, file in plan.files.items():
            self.write(path, file.text)
        for role in ("coordinator", "node"):
            self.write(f"{plan.record.data}/{role}/identity.json")
        self.write(RECORD, as_json(plan.record))
        return plan

    def refusal(self, **options: object) -> str:
        with pytest.raises(StartError) as raised:
            self.install(**options)
        return str(raised.value)


@pytest.fixture(scope="module")
def bundle(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("cluster")
    write_bundles(directory, ['a=rack "ü😀"', "b", "c"], datetime.now(UTC))
    return directory / "a.bundle"


@pytest.fixture
def host(tmp_path: Path, bundle: Path) -> Host:
    return Host(tmp_path, bundle)


@pytest.mark.parametrize(
    ("role", "expected"),
    [
        ("coordinator", {"expect_nodes": "3"}),
        ("node", {"nodes": "5", "zone": 'rack "ü😀"'}),
        ("gateway", {"workers": "5", "require_users": "True"}),
    ],
)
def test_processes_accept_their_settings(role: str, expected: dict[str, str], host: Host) -> None:
    host.install()
    command = get_command(app_for(role)).commands[role]
    add_keys_option(command)
    settings = file_settings(command.context_class(command), host.root / f"etc/zkv/{role}.toml")
    assert settings.items() >= expected.items()


def test_repetition_keeps_settings_and_counts(host: Host) -> None:
    first = host.install()
    host.machine = host.machine._replace(cores=1)
    host.edit("gateway", "drain = 10", "drain = 3")
    second = host.install(data=None)
    assert (second.settings["node"]["nodes"], second.settings["gateway"]["drain"]) == (5, 3)
    assert [role for role in first.digests if first.digests[role] != second.digests[role]] == ["gateway"]
    assert [path.name for path in first.files.keys() - second.files.keys()] == ["first-user.json"]
    assert "--nodes 2 differs" in host.refusal(counts={"node": 2})


def test_new_system_runs_all_nodes_of_the_disk(host: Host) -> None:
    host.write("data/node/identity.json")
    host.write("data/node/+7/identity.json")
    assert host.install().settings["node"]["nodes"] == 7


@pytest.mark.parametrize(
    ("old", "new", "reason"), [('"n1"', '"n9"', "changed above"), ("nodes = 5", 'data = "/x"', "sets `data`")]
)
def test_setting_is_never_dropped(old: str, new: str, reason: str, host: Host) -> None:
    host.install()
    host.edit("node", old, new)
    assert reason in host.refusal()


def test_other_keys_and_other_hosts_are_refused(host: Host) -> None:
    first = host.install()
    assert "is for n2" in host.refusal(bundle=replace(host.bundle, host=host.bundle.coordinators[1]))
    host.bundle = replace(host.bundle, node_keys="other")
    assert "other keys" in host.refusal()
    assert host.install(new_keys=True).digests["node"] != first.digests["node"]


def test_data_is_never_left_behind(host: Host) -> None:
    host.install()
    other = host.root / "other"
    assert "data of this host is in" in host.refusal(data=other)
    shutil.copytree(host.data, other)
    assert "data of this host is in" in host.refusal(data=other, new_disk=True)
    shutil.rmtree(host.data)
    assert "lacks the data" in host.refusal()
    assert host.install(data=other).record.data == str(other)
    shutil.rmtree(other)
    assert host.install(new_disk=True).record.data == str(host.data)


def test_missing_mount_is_refused(host: Host) -> None:
    host.data, line = host.root / "a disk/zkv", f"/dev/sdb {host.root}/a\\040disk ext4 rw 0 0\n"
    host.write("etc/fstab", line)
    assert "nothing is mounted" in host.refusal()
    host.write("proc/self/mounts", line)
    assert host.install().record.mount == str(host.data.parent)
    host.write("etc/fstab", f"#{line}")
    host.write("proc/self/mounts")
    assert "is not mounted" in host.refusal()


@pytest.mark.parametrize(
    ("path", "reason"),
    [
        ("var/lib/private/zkv/node/identity.json", "zkv@.service"),
        ("data/node/package.json", "does not belong"),
        ("data/identity.json", "cannot hold"),
    ],
)
def test_present_files_are_respected(path: str, reason: str, host: Host) -> None:
    host.write(path)
    assert reason in host.refusal()


@pytest.mark.parametrize("name", ["a\nb", 'a"b', "a$b"])
def test_path_that_would_break_a_unit_is_refused(name: str, host: Host) -> None:
    assert "cannot name the path" in host.refusal(data=host.root / name)


def test_dry_run_prints_no_secret_and_writes_nothing(
    host: Host, bundle: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(installation, "this_machine", lambda release: host.machine)
    assert run(["install", str(bundle), "--data", str(host.data), "--dry-run"]) == 0
    output = capsys.readouterr().out
    assert "RestartPreventExitStatus=2 70 78\n" in output
    secrets = [json.loads(keys)["secret"] for keys in (host.bundle.node_keys, host.bundle.admin_keys)]
    secrets += ["PRIVATE KEY", json.loads(as_json(host.bundle.first_user.verifier.stored_key))]
    assert [secret for secret in secrets if secret in output] == []
    assert list(host.root.iterdir()) == []


def test_new_host_refuses_the_bundle_of_another(
    host: Host, bundle: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    installed = []
    monkeypatch.setattr(installation, "this_machine", lambda release: host.machine)
    monkeypatch.setattr(installation, "require_systemd", lambda: None)
    monkeypatch.setattr(installation, "has_address", lambda name: False)
    monkeypatch.setattr(installation, "install", lambda plan, **options: installed.append(plan) or [])
    words = ["install", str(bundle), "--data", str(host.data)]
    assert (run(words), installed) == (1, [])
    assert "the bundle is for a, which is no address" in capsys.readouterr().err
    assert (run([*words, "--behind-nat"]), len(installed)) == (0, 1)


@pytest.mark.parametrize(
    ("role", "line", "reason"),
    [
        ("node", 'block-cache-size = "1GiB"', "not a setting of a node, but `block-cache` is"),
        ("node", 'block-cache = "1KiB"', "is not between"),
        ("node", 'keys = "admin.keys"', "key file of a client"),
        ("coordinator", 'audit-log = "missing/audit.log"', "cannot write the audit log"),
        ("gateway", 'tls-key = "missing.pem"', "cannot use the certificate"),
        ("gateway", 'mongo = "0.0.0.0:27018"', "all interfaces"),
    ],
)
def test_what_the_process_would_refuse_is_refused(role: str, line: str, reason: str, host: Host) -> None:
    host.install()
    host.edit(role, f"[{role}]\n", f"[{role}]\n{line}\n")
    with pytest.raises(StartError, match=reason):
        check_plan(host.install(), host.root)


def test_variables_of_the_unit_count_but_not_those_of_the_shell(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    host.install()
    host.edit("node", "listen =", "# listen =")
    monkeypatch.setenv("ZKV_LISTEN", "0.0.0.0:7410")
    with pytest.raises(StartError, match="--listen"):
        check_plan(host.install(), host.root)
    host.write("etc/systemd/system/zkv-node.service.d/own.conf", "[Service]\nEnvironment=ZKV_LISTEN=0.0.0.0:7410\n")
    check_plan(host.install(), host.root)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("\n", "\r\n"),
        ("\n", "\r"),
        ("\n", " \t\n\n  "),
        ("\n", " # für mich\n"),
        (" = ", "="),
        ('"n1"', "'n1'"),
        ("# `zkv", "\ufeff# `zkv"),
        ("# `zkv", "# Ansible managed\n# `zkv"),
        ("[node]\n", '[ "node" ]\n'),
        ("[node]\n", "[gateway]\ndrain = 1\n[node]\n"),
        ("block-cache", "block_cache"),
    ],
)
def test_spellings_mean_the_same_to_install_and_to_the_process(old: str, new: str, host: Host) -> None:
    command, path = get_command(app_for("node")).commands["node"], host.root / "etc/zkv/node.toml"
    context = command.context_class(command)
    host.install()
    host.edit("node", "nodes = 5", 'nodes = 5\nblock-cache = "1.5GB"\nlog-level = "WARN"')
    digests, settings = host.install().digests, file_settings(context, path)
    host.edit("node", old, new)
    assert file_settings(context, path) == settings
    assert host.install().digests == digests
    host.install(bundle=replace(host.bundle, host=replace(host.bundle.host, zone="other")))
    assert file_settings(context, path) == settings | {"zone": "other"}


@pytest.mark.parametrize("encoding", ["utf-16", "cp1252"])
def test_other_encodings_are_refused_alike(encoding: str, host: Host, capsys: pytest.CaptureFixture[str]) -> None:
    path = host.root / "etc/zkv/node.toml"
    path.write_bytes(host.install().files[path].text.encode(encoding, "replace"))
    assert run(["node", "--config", str(path), "--check"]) == 2
    assert "is not UTF-8" in capsys.readouterr().err
    assert "is not UTF-8" in host.refusal()


def test_file_of_release_0_6_is_rewritten(host: Host) -> None:
    heading = "# `zkv install` rewrites these lines. Put your settings below [gateway]. Checksum: a0de3bb0"
    head = 'id = "g1"\naddress = "x:7400,b:7400,c:7400"\nkeys = "admin.keys"\nrequire-users = true'
    host.write("etc/zkv/gateway.toml", f"{heading}\n{head}\n\n[gateway]\ndrain = 3\n")
    settings = host.install().settings["gateway"]
    assert (settings["address"], settings["drain"]) == ("a:7400,b:7400,c:7400", 3)


def test_process_is_ready_at_the_metrics_address_of_its_last_start(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    def unreachable(address: str, keys: Path) -> None:
        raise Unavailable("no coordinator answers")

    first = host.install()
    [old, *_] = first.record.probes["node"] = installation._probe_addresses(first.settings["node"])
    host.write(RECORD, as_json(first.record))
    host.edit("node", old.rpartition(":")[2], "9000")
    monkeypatch.setattr(installation, "connect", unreachable)
    monkeypatch.setattr(installation, "_probe", lambda address, path: "ok" if address == old else None)
    plan = host.install()
    assert old not in installation._probe_addresses(plan.settings["node"])
    with pytest.raises(StartError, match="it is ready, but the health of its cluster is unknown"):
        list(installation._restart_when_spare(plan, "node", 0))
