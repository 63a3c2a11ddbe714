"""Validation of settings, and its messages."""

import dataclasses
from pathlib import Path

import pytest

from zkv.errors import StartError
from zkv.server.settings import CoordinatorSettings, NodeSettings, parse_group

NODE = NodeSettings("node1", Path("/nowhere/node1"), "127.0.0.1:7410", ("127.0.0.1:7400",), trusted_network=True)
COORDINATOR = CoordinatorSettings("c1", Path("/nowhere/c1"), "127.0.0.1:7400", "127.0.0.1:7401", trusted_network=True)

WILDCARD = "is a wildcard address: give one that other hosts can reach"
NO_HOST = "has no host: that is a name, an IPv4 address, or an IPv6 address in brackets"


def faults(settings: NodeSettings | CoordinatorSettings, **changed: object) -> list[str]:
    with pytest.raises(StartError) as caught:
        dataclasses.replace(settings, **changed).validate()  # type: ignore[arg-type]  # also values of wrong types
    return caught.value.what.split("; ")


def test_valid_settings_are_accepted() -> None:
    NODE.validate()
    COORDINATOR.validate()
    dataclasses.replace(NODE, listen="0.0.0.0:7410", advertise="db1.example:7410", zone="rack 1", weight=2.5).validate()
    dataclasses.replace(NODE, listen="[::1]:7410").validate()


@pytest.mark.parametrize(
    ("changed", "fault"),
    [
        ({"id": ""}, "--id '' is not 1 to 64 letters, digits, `_`, `.` or `-`"),
        ({"id": "a" * 65}, f"--id {'a' * 65!r} is not 1 to 64 letters, digits, `_`, `.` or `-`"),
        ({"id": "a/b"}, "--id 'a/b' is not 1 to 64 letters, digits, `_`, `.` or `-`"),
        ({"data": Path(__file__)}, f"--data {__file__} is not a directory"),
        ({"listen": "localhost"}, "--listen 'localhost' is not HOST:PORT"),
        ({"listen": ":7410"}, "--listen ':7410' is not HOST:PORT"),
        ({"listen": "localhost:0"}, "--listen 'localhost:0' has no port from 1 to 65535"),
        ({"listen": "localhost:65536"}, "--listen 'localhost:65536' has no port from 1 to 65535"),
        ({"listen": "localhost:٣"}, "--listen 'localhost:٣' has no port from 1 to 65535"),
        (
            {"listen": "0.0.0.0:7410"},
            "--listen 0.0.0.0:7410 is a wildcard address: give --advertise an address that other hosts can reach",
        ),
        ({"advertise": "*:7410"}, f"--advertise '*:7410' {WILDCARD}"),
        ({"advertise": "tcp://10.0.0.2:7410"}, f"--advertise 'tcp://10.0.0.2:7410' {NO_HOST}"),
        ({"join": ("10.0.0.1 :7400",)}, f"--join '10.0.0.1 :7400' {NO_HOST}"),
        ({"join": ()}, "--join names no coordinator"),
        ({"join": ("a:1", "b")}, "--join 'b' is not HOST:PORT"),
        ({"zone": "z" * 65}, "--zone has 65 characters: at most 64 are allowed"),
        ({"weight": 0.0}, "--weight 0.0 is not above 0 and at most 100"),
        ({"weight": float("nan")}, "--weight nan is not above 0 and at most 100"),
        ({"weight": 101.0}, "--weight 101.0 is not above 0 and at most 100"),
        ({"engine": "lmdb"}, "engine 'lmdb' is unknown: choose rocksdb or sqlite or auto"),
        ({"flush": "never"}, "flush 'never' is unknown: choose thread or inline"),
    ],
)
def test_invalid_node_setting_is_named(changed: dict[str, object], fault: str) -> None:
    assert faults(NODE, **changed) == [fault]


@pytest.mark.parametrize(
    ("changed", "fault"),
    [
        ({"listen": "0.0.0.0:7400"}, f"--listen '0.0.0.0:7400' {WILDCARD}"),
        ({"publish": "7401"}, "--publish '7401' is not HOST:PORT"),
        ({"publish": "127.0.0.1:7400"}, "--listen and --publish are both 127.0.0.1:7400: give each its own port"),
    ],
)
def test_invalid_coordinator_setting_is_named(changed: dict[str, object], fault: str) -> None:
    assert faults(COORDINATOR, **changed) == [fault]


def test_all_faults_are_in_one_error() -> None:
    assert len(faults(NODE, id="", listen="x", join=(), weight=-1.0, engine="none")) == 5


GROUP = "c1=10.0.0.1:7400/7401,c2=10.0.0.2:7400/7401, c3=10.0.0.3:7400/7401"


def test_group_is_parsed() -> None:
    members = parse_group(GROUP)
    assert [info.name for info in members] == ["c1", "c2", "c3"]
    assert (members[1].address, members[1].publish) == ("10.0.0.2:7400", "10.0.0.2:7401")
    assert parse_group("") == ()
    settings = dataclasses.replace(COORDINATOR, group=members)
    settings.validate()
    assert settings.members == members
    assert [info.address for info in COORDINATOR.members] == ["127.0.0.1:7400"], (
        "without a group, it is a single coordinator"
    )


@pytest.mark.parametrize(
    "text", ["c1", "c1=10.0.0.1:7400", "=10.0.0.1:7400/7401", "c1=10.0.0.1/7401", "c/1=h:1/2", "c1=h:1/0", "c1= h:1/2"]
)
def test_invalid_group_error_names_the_wrong_part(text: str) -> None:
    with pytest.raises(StartError, match=r"is not NAME=HOST:PORT/PUBLISHPORT") as caught:
        parse_group(f"c9=10.0.0.9:7400/7401,{text}")
    assert repr(text) in caught.value.what


def test_group_with_wrong_members_is_refused() -> None:
    others = parse_group(GROUP)[1:]
    assert faults(COORDINATOR, group=others) == ["--group names c2, c3, but not this coordinator, c1"]
    twice = (*parse_group(GROUP), others[0])
    assert faults(COORDINATOR, group=twice) == ["--group names a coordinator twice"]
    many = parse_group(",".join(f"c{number}=10.0.0.{number}:7400/7401" for number in range(1, 9)))
    assert faults(COORDINATOR, group=many) == ["--group names 8 coordinators: at most 7 are allowed"]
