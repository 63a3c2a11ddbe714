"""An import stores what the app can read, and an export keeps the TTLs of rows."""

import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from pathlib import Path
from uuid import UUID, uuid4

import pytest

import zkv
from zkv import limits
from zkv.cli.main import run

pytestmark = pytest.mark.cluster
Command = Callable[..., tuple[int, str]]
ID = UUID(int=7)


class Plan(Enum):
    free = "free"
    gold = "gold"


@dataclass
class Address:
    zip: str


@dataclass
class Contact:
    email: str
    address: Address
    since: date
    total: Decimal = Decimal(0)
    plan: Plan = Plan.free
    phone: str | None = None
    id: UUID = field(default_factory=uuid4)


@dataclass
class Ticket:
    id: int
    made: datetime = field(default_factory=lambda: datetime(2027, 1, 1, tzinfo=UTC))


@pytest.fixture
def app(zkv_client: zkv.Client) -> Iterator[zkv.App]:
    app = zkv.App("crm", timeout_s=30)
    yield app
    app.client.close()


@pytest.fixture
def command(zkv_client: zkv.Client, tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> Command:
    """Runs a command on a file, which first gets the content. Gives the exit code and the messages."""

    def on_file(line: str, content: str | None = None) -> tuple[int, str]:
        verb, name, *options = line.split()
        if content is not None:
            (tmp_path / name).write_text(content)
        return run([verb, str(tmp_path / name), *options]), capfd.readouterr().err

    return on_file


def test_an_import_into_a_new_tenant_has_the_indexes_and_types_of_the_model(app: zkv.App, command: Command) -> None:
    contacts = app.collection("contacts", Contact, per_tenant=True, indexes=[zkv.Index("email", unique=True)])
    app.tenants.create("acme")
    rows = [
        f"{ID},ada,12345,31.01.2024,4.50,gold,600",
        ",bob,678,1.2.2024,,,",
        ",bob,1,1.2.2024,,,",
        ",cy,1,1.2.2024,,Gold,",
    ]
    content = "\n".join(["id,email,address.zip,since,total,plan,phone", *rows, ""])
    status, told = command("import a.csv --documents crm.contacts --tenant acme", content)
    assert status == 1
    assert "line 4: E11000" in told
    assert "line 5: Contact could not read it: `plan` is \"Gold\", not one of 'free', 'gold'" in told
    with app.tenant("acme"):
        ada, bob = contacts.find(sort="email").to_list()
        contacts.insert_one(Contact("new", Address(""), date(2027, 1, 1)))
        all_of_acme = contacts.find(sort="email").to_list()
    assert ada == Contact("ada", Address("12345"), date(2024, 1, 31), Decimal("4.50"), Plan.gold, "600", ID)
    assert bob == Contact("bob", Address("678"), date(2024, 2, 1), id=bob.id)
    for name in ("b.xlsx", "b.csv", "b.jsonl"):
        app.tenants.create(name)
        assert command(f"export {name} --documents crm.contacts --tenant acme")[0] == 0
        assert command(f"import {name} --documents crm.contacts --tenant {name}")[0] == 0
        with app.tenant(name):
            assert contacts.find(sort="email").to_list() == all_of_acme


@pytest.mark.parametrize("is_migrated", [False, True])
def test_a_document_that_the_model_could_not_read_is_rejected(
    app: zkv.App, command: Command, is_migrated: bool
) -> None:
    tickets, made = app.collection("tickets", Ticket), {"$date": "2027-01-01T00:00:00Z"}
    if is_migrated:
        app.migrate()
    else:
        tickets.insert_one(Ticket(9))
        tickets.delete_many({})
    lines = [{"id": 1, "made": made}, {"made": made}, {"id": "x", "made": made}, {"id": 4}]
    lines += [{"id": 5.0, "made": made}, {"id": "6", "made": "2027-01-01T00:00:00Z"}]
    status, told = command("import a.jsonl --documents crm.tickets", "\n".join(map(json.dumps, lines)))
    assert (status, tickets.find(sort="id").to_list()) == (1, [Ticket(1), Ticket(5), Ticket(6)])
    for reason in ("it lacks `id`", '`_id` is "x", not of the type int', "it lacks `made`", "--raw"):
        assert reason in told
    assert command("import a.jsonl --documents crm.tickets --raw")[0] == 0


def test_an_export_keeps_the_ttls_or_refuses(zkv_client: zkv.Client, command: Command, tmp_path: Path) -> None:
    large = bytes(limits.VALUE_BYTES_MAX + 1)
    zkv_client.put("kept", "1")
    zkv_client.put("session", "2", ttl_s=3_600)
    zkv_client.put("film", large, ttl_s=7_200)
    for name in ("a.tsv", "a.csv", "a.xlsx"):
        status, told = command(f"export {name} --prefix s")
        assert (status, (tmp_path / name).exists()) == (2, False)
        assert "'session' has a TTL" in told
        assert command(f"export {name} --prefix s --without-ttls")[0] == 0
    assert command("export a.jsonl")[0] == 0
    zkv_client.create_table("copy")
    expired = '{"key": "old", "expires": "2020-01-01T00:00:00Z", "value": "3"}\n'
    status, told = command("import b.jsonl --table copy", (tmp_path / "a.jsonl").read_text() + expired)
    assert status == 0
    assert "1 rows have expired" in told
    kept, session, film, old = (zkv_client.get_entry(key, table="copy") for key in ("kept", "session", "film", "old"))
    assert (kept.ttl_s, session.value, film.value, old) == (None, b"2", large, None)
    assert 3_000 < session.ttl_s < 3_601 < film.ttl_s < 7_201
