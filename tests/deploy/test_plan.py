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
from zkv.deploy import installation
from zkv.deploy.bundle import parse_bundle
from zkv.deploy.cluster_directory import write_bundles
from zkv.deploy.plan import RECORD, Machine, Plan, Request, make_plan
from zkv.deploy.private_files import as_json
from zkv.errors import StartError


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
    monkeypatch.setattr(installation, "install", lambda plan: installed.append(plan) or [])
    words = ["install", str(bundle), "--data", str(host.data)]
    assert (run(words), installed) == (1, [])
    assert "the bundle is for a, which is no address" in capsys.readouterr().err
    assert (run([*words, "--behind-nat"]), len(installed)) == (0, 1)
