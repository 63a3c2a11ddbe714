"""An import stores what the app can read, and an export keeps the TTLs of rows."""

import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from pathlib import Path
from typing import NotRequired, TypedDict
from uuid import UUID, uuid4

import pytest

import zkv
from zkv import limits
from zkv.cli.files import export
from zkv.cli.main import run
from zkv.core.client.scan import Scan
from zkv.documents.store.catalogue import placements

pytestmark = pytest.mark.cluster
Command = Callable[..., tuple[int, str]]
ID = UUID(int=7)
MODULE = """
from typing import Annotated
from pydantic import AfterValidator, BaseModel, PositiveInt
import zkv

class User(BaseModel):
    id: int
    email: Annotated[str, AfterValidator(str.lower)]
    age: PositiveInt

app = zkv.App("crm")
app.collection("users", User, indexes=[zkv.Index("email", unique=True)], per_tenant={per_tenant})
"""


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


@dataclass
class Price:
    total: Decimal
    share: float


class Label(TypedDict):
    text: str
    colour: NotRequired[str | None]


@dataclass
class Parcel:
    stops: list[Address] = field(default_factory=list)
    days: dict[str, list[date]] = field(default_factory=dict)
    label: Label | None = None
    size: tuple[int, str] | None = None
    phone_number: str | None = None
    id: UUID | None = None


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
    for name in ("b.xlsx", "b.spreadsheet", "b.jsonl", "b.parquet"):
        app.tenants.create(name)
        assert command(f"export {name} --documents crm.contacts --tenant acme --format {name[2:]}")[0] == 0
        assert command(f"import {name} --documents crm.contacts --tenant {name} --format {name[2:]}")[0] == 0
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


def test_items_and_similar_names_are_compared_with_the_model(app: zkv.App, command: Command) -> None:
    parcels = app.collection("parcels", Parcel)
    app.migrate()
    misfits = {
        "`stops.1.zip` is 7, not of the type text": {"stops": [{"zip": "1"}, {"zip": 7}]},
        "`size` has 1 items, not 2": {"size": [1]},
        '`size.0` is "cm"': {"size": ["cm", 1]},
        "it lacks `stops.0.zip`": {"stops": [{}]},
        '`days.a.0` is "soon"': {"days": {"a": ["soon"]}},
        "it has `Phone Number`, but the model's field is `phone_number`": {"Phone Number": "600"},
        "it has `ID`, but the model's field is `id`": {"ID": str(ID)},
        "it has `label.Colour`": {"label": {"text": "a", "Colour": "red"}},
    }
    good = {"id": str(ID), "stops": [{"zip": ""}], "days": {"a": ["2027-01-02"]}, "label": {"text": "a"}, "remark": 1}
    content = "\n".join(map(json.dumps, [*misfits.values(), good]))
    for option in ("--dry-run", ""):
        assert parcels.count_documents({}) == 0
        status, told = command(f"import a.jsonl --documents crm.parcels {option}", content)
        assert status == 1
        assert [reason for reason in misfits if reason not in told] == []
        assert "the app does not read these fields, which its model lacks: remark" in told
    assert parcels.find().to_list() == [Parcel([Address("")], {"a": [date(2027, 1, 2)]}, {"text": "a"}, id=ID)]


def test_an_empty_text_in_a_cell_with_json_stays_a_text(app: zkv.App, command: Command) -> None:
    parcels = app.collection("parcels", Parcel)
    parcels.insert_one(parcel := Parcel(label={"text": "a", "colour": ""}))
    assert command("export a.xlsx --documents crm.parcels")[0] == 0
    parcels.delete_many({})
    assert command("import a.xlsx --documents crm.parcels")[0] == 0
    assert parcels.find().to_list() == [parcel]


def test_without_a_known_model_an_id_does_not_become_a_new_field(app: zkv.App, command: Command) -> None:
    app.tenants.create("acme.com")
    with app.tenant("acme.com"):
        (tickets := app.collection("tickets", per_tenant=True)).insert_one({"_id": 1, "name": "a"})
        line = "import a.csv --documents crm.tickets --tenant acme.com"
        status, told = command(line, "id,name\n2,b\n")
        assert (status, "--key id" in told, tickets.count_documents({})) == (1, True, 1)
        assert command(f"{line} --key id")[0] == 0
        assert tickets.distinct("_id") == [1, 2]
    assert [command(f"import a.csv --documents crm.plain {raw}")[0] for raw in ("", "--raw", "")] == [1, 0, 0]


@pytest.mark.parametrize("tenant", ["", "--tenant acme"])
def test_a_model_with_validators_needs_its_module(
    app: zkv.App, command: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, tenant: str
) -> None:
    module = f"users_of_crm{len(tenant)}"
    (tmp_path / f"{module}.py").write_text(MODULE.format(per_tenant=bool(tenant)))
    monkeypatch.syspath_prepend(tmp_path)
    app.tenants.create("acme")
    line = f"import a.csv --documents crm.users {tenant}"
    status, told = command(f"{line} --module {module}", "id,email,age\n1,Ada@x.org,36\n2,ada@x.org,36\n3,bob@x.org,0\n")
    assert status == 1
    assert "line 3: E11000" in told
    assert "line 4: User could not read it: Input should be greater than 0" in told
    with app.tenant("acme"):
        users = app.collection("users", per_tenant=bool(tenant))
        assert users.find().to_list() == [{"_id": 1, "email": "ada@x.org", "age": 36}]
    status, told = command(line, "id,email,age\n4,ADA@x.org,36\n")
    assert (status, "validators or constraints" in told, "--module" in told) == (2, True, True)
    assert command(f"{line} --raw")[0] == 0


def test_a_module_must_have_the_model(command: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for at, (options, cause) in enumerate(
        [
            ("--documents crm.others", "declares no model for crm.others"),
            ("--documents shop.users", "declares no model for shop.users"),
            ("--documents crm.users", "give --tenant"),
            ("--documents crm.users --raw", "exclude each other"),
            ("", "--module needs --documents"),
        ]
    ):
        (tmp_path / f"crm_module{at}.py").write_text(MODULE.format(per_tenant=True))
        monkeypatch.syspath_prepend(tmp_path)
        status, told = command(f"import a.csv --module crm_module{at} {options}", "id\n1\n")
        assert (status, cause in told) == (2, True)


def test_a_float_beside_a_decimal_is_found_by_its_index(app: zkv.App, command: Command) -> None:
    prices = app.collection("prices", Price, indexes=["share"])
    app.migrate()
    assert command("import a.jsonl --documents crm.prices", '{"total": 4.50, "share": 0.50}')[0] == 0
    assert prices.find({"share": 0.5}).to_list() == [Price(Decimal("4.50"), 0.5)]


@pytest.mark.parametrize("number", ["0.12345678901234567890123", "12345678901234567.89"])
def test_digits_that_a_float_lacks_are_stored_or_rejected(app: zkv.App, command: Command, number: str) -> None:
    prices = app.collection("prices", Price)
    app.migrate()
    lines = f'{{"total": {number}, "share": 0.10000000000000001}}\n{{"total": 1, "share": {number}}}'
    status, told = command("import a.jsonl --documents crm.prices", lines)
    assert (status, prices.find().to_list()) == (1, [Price(Decimal(number), 0.1)])
    assert f'line 2: a float cannot hold {number}; write {{"$numberDecimal": "{number}"}}' in told
    for line, content in [
        ("a.jsonl", f'{{"a": [{{"b": {number}}}]}}'),
        ("a.jsonl --raw", None),
        ("a.csv --type a=json --header", f"a,b\n[{number}],1\n"),
    ]:
        status, told = command(f"import {line} --documents crm.notes", content)
        assert (status, "a float cannot hold" in told) == (1, True)
    assert command("import a.jsonl --documents crm.notes", f'{{"a": {{"$numberDouble": "{number}"}}}}')[0] == 0


def test_an_export_is_what_its_name_says(zkv_client: zkv.Client, command: Command, tmp_path: Path) -> None:
    zkv_client.put("zip", "01970")
    zkv_client.documents("crm").places.insert_one({"_id": 1, "zip": "01970"})
    for source in ("", "--documents crm.places"):
        for name, causes in [
            ("a.csv", ["'01970'", "--format csv", "--format spreadsheet", "xlsx"]),
            ("a.xls", [".xls"]),
            ("a.json", [".jsonl"]),
        ]:
            status, told = command(f"export {name} {source}")
            assert (status, (tmp_path / name).exists()) == (2, False)
            assert [cause for cause in causes if cause not in told] == []
    for name in ("a.parquet", "a.xlsx"):
        assert command(f"export {name}")[0] == 0
        zkv_client.delete("zip")
        assert command(f"import {name}")[0] == 0
        assert zkv_client.get("zip") == b"01970"
    assert "has no sheet 'other'" in command("import a.xlsx --sheet other")[1]
    assert "--sheet applies to xlsx" in command("import a.parquet --sheet other")[1]


def test_a_name_that_is_shared_again_loses_the_model_of_its_tenants(
    app: zkv.App, command: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(placements, "TRUSTED_MS", 0)
    app.collection("things", Contact, per_tenant=True)
    app.tenants.create("acme")
    app.migrate()
    assert run(["tenants", "share", "crm", "things"]) == 0
    later = zkv.App("crm", timeout_s=30)
    with later.client:
        (things := later.collection("things", Parcel)).insert_one(Parcel())
        assert command("import a.csv --documents crm.things", "phone_number\n600\n")[0] == 0
        assert things.count_documents({"phone_number": "600"}) == 1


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


@pytest.mark.parametrize("has_old_nodes", [False, True])
def test_only_an_older_node_makes_an_export_read_twice(
    zkv_client: zkv.Client, monkeypatch: pytest.MonkeyPatch, *, has_old_nodes: bool
) -> None:
    table = f"expiring{has_old_nodes:d}"
    zkv_client.create_table(table)
    zkv_client.put("kept", "1", table=table)
    zkv_client.put("session", "2", ttl_s=3_600, table=table)
    if has_old_nodes:
        monkeypatch.setattr(Scan, "next_request", lambda scan, plain=Scan.next_request, **_: plain(scan))
    else:
        monkeypatch.setattr(export, "_read_again", lambda *_: pytest.fail("the page has the TTLs"))
    kept, session = sorted(export._rows(zkv_client, table, None, with_ttls=True))
    assert (kept, session.value) == ((b"kept", b"1", None), b"2")
    assert 3_000 < session.expires_ms / 1_000 - datetime.now(UTC).timestamp() < 3_601
