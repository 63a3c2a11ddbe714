"""A worker leaves a job to others if it would drop a field of its arguments."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Annotated, Any, Literal, NamedTuple, NotRequired
from uuid import UUID, uuid4

import attrs
import msgspec
import pydantic
import pytest
from bson import ObjectId
from pydantic import (
    AfterValidator,
    BaseModel,
    Field,
    OnErrorOmit,
    RootModel,
    computed_field,
    create_model,
    model_validator,
)
from typing_extensions import TypedDict

import zkv
from tests.cluster.waits import wait_until
from zkv.client.tasks.signature import Call, TaskSignature, WouldDrop
from zkv.testing import run_jobs
from zkv.worker.left_jobs import LeftJobs


@dataclass(frozen=True)
class Refund:
    order: int


@dataclass(frozen=True)
class PartRefund(Refund):
    cents: int | None = None


@dataclass
class WithId:
    order: int
    id: UUID = field(default_factory=uuid4)


@pydantic.dataclasses.dataclass
class Validated:
    order: int


@attrs.define
class Attrs:
    order: int


class Struct(msgspec.Struct, omit_defaults=True):
    order: int = 1


class Row(msgspec.Struct, array_like=True):
    order: int


class Typed(TypedDict):
    order: int


class Model(BaseModel):
    order: int


class Open(Model, extra="allow"): ...


class Computed(Model):
    @computed_field
    def double(self) -> int:
        return 2 * self.order


class Converting(BaseModel):
    order: int = 1
    is_urgent: bool = False

    @model_validator(mode="before")
    @classmethod
    def convert(cls, data):
        data = {name: value for name, value in data.items() if name != "fax"}
        data.pop("version", None)
        return {"order": data.get("number", 1), "is_urgent": data.get("speed") == "high", **data}


class Lowering(BaseModel):
    order: int = 1

    @model_validator(mode="before")
    @classmethod
    def convert(cls, data):
        return {name.lower(): value for name, value in data.items()}


class AddingLower(Model):
    @model_validator(mode="before")
    @classmethod
    def convert(cls, data):
        return data | {name.lower(): value for name, value in data.items()}


class Card(BaseModel):
    kind: Literal["card"] = "card"


class Bank(BaseModel):
    kind: Literal["bank"] = "bank"
    iban: str = ""


class Pair(NamedTuple):
    order: int
    note: str = ""


class Renaming(msgspec.Struct, rename="upper", tag=True):
    order: int = 1


class Tree(TypedDict):
    children: NotRequired["list[Tree]"]


def renamed(kind: Any) -> Any:
    return create_model("Renamed", new=(kind, Field(None, validation_alias="old")))


def signature_of(kind: Any, *may_drop: str) -> TaskSignature:
    def task(a: kind): ...

    return TaskSignature("task", task, may_drop)


def read(kind: Any, stored: object, *may_drop: str) -> Any:
    return signature_of(kind, *may_drop).decode(msgspec.json.encode({"args": {"a": stored}})).args[0]


@pytest.mark.parametrize("kind", [Refund, WithId, Validated, Attrs, Struct, Typed, Model, Computed, Converting])
@pytest.mark.parametrize("cents", [500, None, {"a": []}])
def test_unknown_field_is_found_at_any_depth(kind: Any, cents: object) -> None:
    known, new = {"order": 1}, {"order": 1, "cents": cents}
    assert read(kind, known)
    for outer, stored in ((kind, new), (dict[str, list[kind | None]], {"k": [known, None, new]})):
        with pytest.raises(WouldDrop, match="would lose the field cents"):
            read(outer, stored, "other")
        assert read(outer, stored, "cents")


@pytest.mark.parametrize(
    ("kind", "stored", "name"),
    [
        (Row, [1, 500], "1"),
        (frozenset[Refund], [{"order": 1, "cents": 1}, {"order": 1, "cents": 2}], "cents"),
        (renamed(list[Model]), {"old": [{"order": 1, "cents": 5}]}, "cents"),
        (Model | create_model("Gift", code=str, cents=int), {"order": 1, "cents": 5}, "cents"),
        (Converting, {"number": 2, "cents": 5}, "cents"),
        (Lowering, {"ORDER": 2, "CENTS": 5}, "CENTS"),
        (Computed, {"order": 1, "double": 3}, "double"),
        (AddingLower, {"order": 1, "cents": 5}, "cents"),
        (create_model("Hook", body=dict), {"body": {"$oid": "x"}, "cents": 5}, "cents"),
        (msgspec.defstruct("Raw", [("body", msgspec.Raw)]), {"body": {"a": 1}, "cents": 5}, "cents"),
        (create_model("Text", body=pydantic.Json[list[Model]]), {"body": '[{"order": 1, "cents": 5}]'}, "cents"),
        (tuple[renamed(int), create_model("Plain", new=(int, 0))], [{"old": 1}, {"old": 2}], "old"),
        (renamed(tuple[PartRefund, Refund]), {"old": [{"order": 1, "cents": 5}] * 2}, "cents"),
        (renamed(list[tuple[PartRefund, Refund]]), {"old": [[{"order": 1, "cents": 5}] * 2] * 9}, "cents"),
        (renamed(pydantic.Json[Model]), {"old": '{"order": 1, "cents": 5}'}, "cents"),
    ],
)
def test_conversion_hides_no_dropped_field(kind: Any, stored: object, name: str) -> None:
    with pytest.raises(WouldDrop, match=f"the field {name}"):
        read(kind, stored)


@pytest.mark.parametrize(
    ("kind", "stored"),
    [
        (Open, {"order": 1, "cents": {"a": 5}}),
        (list[Computed], [{"order": 1, "double": 2}]),
        (Converting, {"number": 1, "speed": "low", "version": 1, "fax": {"a": [1]}}),
        (Lowering, {"ORDER": 1}),
        (renamed(int | None), {"old": None}),
        (renamed(dict[str, list[Model]]), {"old": {"k": [{"order": 1}]}}),
        (create_model("Excluding", note=(str, Field("", exclude=True))), {"note": ""}),
        (create_model("Text", body=pydantic.Json[renamed(int)]), {"body": '{"old": 1}'}),
        (set[int], [1, 1, 2]),
        (renamed(list[tuple[Model, Refund]]), {"old": [[{"order": 1}] * 2] * 9}),
        (renamed(pydantic.Json[Model]), {"old": '{"order": 1}'}),
        (renamed(str), {"old": '{"order":[1]}'}),
        (renamed(pydantic.SecretStr), {"old": '{"order":[1]}'}),
    ],
)
def test_field_that_is_read_is_not_dropped(kind: Any, stored: object) -> None:
    assert read(kind, stored) == pydantic.TypeAdapter(kind).validate_python(stored)


def through(producers: Any, value: object, workers: Any) -> Any:
    return signature_of(workers).decode(signature_of(producers).encode(Call((value,), {}, {}))).args[0]


def expiring(kind: Any, left: object, has_expired: list[bool]) -> Any:
    validator = AfterValidator(lambda value: left if has_expired else value)
    return create_model("Basket", offers=Annotated[kind, validator])


@pytest.mark.parametrize("is_described", [False, True])
@pytest.mark.parametrize(
    ("kind", "offers", "left"),
    [
        (dict[str, int], {"spring": 1, "always": 9}, {"always": 9}),
        (dict[str, Any], {"spring": {"days": [1]}}, {}),
        (list[WithId], [WithId(1)], []),
        (tuple[Pair, ...], (Pair(1),), ()),
        (Card | None, Card(), None),
        (Open | None, Open(order=1, more={"a": 1}), None),
        (RootModel[list[Bank]] | None, RootModel[list[Bank]]([Bank()]), None),
        (list[Tree], [{"children": [{"children": [{}]}]}], []),
    ],
)
def test_what_a_validator_removes_is_data(kind: Any, offers: object, left: object, is_described: bool) -> None:
    basket = expiring(kind, left, has_expired := list[bool]())
    job = msgspec.json.decode(signature_of(basket).encode(Call((basket(offers=offers),), {}, {})))
    if not is_described:
        del job["declared"]
    has_expired.append(True)
    assert signature_of(basket).decode(msgspec.json.encode(job)).args[0].offers == left


def test_worker_with_the_declaration_of_the_producer_runs_the_job() -> None:
    basket = expiring(list[Card | Bank], [], has_expired := list[bool]())
    data = signature_of(basket).encode(Call((basket(offers=[Card(), Bank()]),), {}, {}))
    has_expired.append(True)
    assert signature_of(basket).decode(data).args[0].offers == []


def test_omitted_item_is_data() -> None:
    assert read(list[OnErrorOmit[Model]], [{"order": 1}, {"order": "x"}]) == [Model(order=1)]


@pytest.mark.parametrize("kind", [Any, dict, dict[str, int]])
@pytest.mark.parametrize("model", [Model, Refund, Struct, Typed, Attrs])
def test_key_of_the_producers_dict_is_not_lost_in_a_model(kind: Any, model: Any) -> None:
    assert through(kind, {"order": 1}, model) == model(order=1)
    with pytest.raises(WouldDrop, match="field live"):
        through(kind, {"order": 1, "live": 0}, model)
    with pytest.raises(WouldDrop, match="field live"):
        through(list[kind], [{"order": 1, "live": 0}], list[model])


def test_field_of_the_producers_type_is_found() -> None:
    new_card, part = create_model("Card", __base__=Card, iban=(str, "")), PartRefund(1, 5)
    wide = create_model("Wide", order=(int, 1), **{f"field_{number}": (int, 0) for number in range(100)})
    for producers, value, workers, name in [
        (PartRefund, part, Refund, "cents"),
        (dict[str, PartRefund], {"k": part}, dict[str, Refund], "cents"),
        (tuple[PartRefund, Refund], (part, Refund(1)), tuple[Refund, PartRefund], "cents"),
        (list[new_card | Bank], [new_card()], list[Card | Bank], "iban"),
        (Pair, Pair(1), Row, "1"),
        (Renaming, Renaming(), msgspec.defstruct("Renaming", [("order", int, 1)], tag=True), "ORDER"),
        (create_model("B", offers=list[PartRefund]), None, expiring(list[Refund], [], [True]), "cents"),
        (wide, wide(), Model, "field_0"),
    ]:
        with pytest.raises(WouldDrop, match=f"the field {name}"):
            through(producers, value or producers(offers=[part]), workers)


def test_job_does_not_grow_with_the_classes_that_its_type_can_reach() -> None:
    parts = {f"part_{number}": (int, 0) for number in range(500)}
    event = create_model("Event", detail=(create_model("Detail", **parts) | None, None))
    assert len(signature_of(event).encode(Call((event(),), {}, {}))) < 100


def test_may_drop_covers_only_the_named_item_of_an_array() -> None:
    with pytest.raises(WouldDrop, match="the field 1"):
        read(Row, [1, 2, 3], "2")
    assert read(Row, [1, 2, 3], "1", "2") == Row(1)


def test_check_does_not_consume_an_iterable() -> None:
    assert list(read(create_model("Lazy", ids=Iterable[int]), {"ids": [1, 2]}).ids) == [1, 2]


def test_field_beside_an_object_id_is_found() -> None:
    old = create_model("Old", __config__={"arbitrary_types_allowed": True}, id=ObjectId)
    new = create_model("New", __base__=old, cents=int)
    data = signature_of(new).encode(Call((new(id=ObjectId(), cents=5),), {}, {}))
    with pytest.raises(WouldDrop, match="the field cents"):
        signature_of(old).decode(data)


def test_delay_grows_and_warnings_are_rare(caplog: pytest.LogCaptureFixture) -> None:
    left = LeftJobs()
    delays = [left.leave("j", WouldDrop("why"), now_ms).delay_ms for now_ms in (0, 4_000, 500_000)]
    assert delays == [1_000, 4_000, 60_000]
    assert caplog.text.count("job j is left to other workers") == 2


def test_may_drop_takes_names() -> None:
    with pytest.raises(zkv.InvalidRequest, match="may_drop must be"):
        zkv.App("shop").task(name="f", may_drop=True)(lambda: None)


@pytest.mark.slow
@pytest.mark.cluster
@pytest.mark.parametrize("drops", [False, True])
@pytest.mark.parametrize(("more", "cause"), [([], "the field cents"), (["late"], "no parameter reason")])
def test_left_job_keeps_its_only_attempt(zkv_client: zkv.Client, drops: bool, more: list[str], cause: str) -> None:
    old, new, dropping = (zkv.App("shop") for _ in range(3))

    async def refund(txn: zkv.AsyncTransaction, what: Refund) -> str:
        return "all"

    @new.task(name="refund", max_attempts=1)
    def new_refund(what: PartRefund, reason: str = "") -> str:
        return f"{what.cents}{reason}"

    old.task(max_attempts=1, final=Exception)(refund)
    dropping.task(max_attempts=1, may_drop=["cents", "reason"])(refund)
    job = new_refund.enqueue(PartRefund(1, 5), *more)
    with pytest.raises(zkv.InvalidRequest, match=cause):
        run_jobs(old)
    assert cause in job.status().error
    assert job.status().attempts == 0
    [problem] = old.migrate(check=True).problems
    assert (problem.kind, problem.count) == ("jobs", 1)
    assert "may_drop=" in problem.detail
    app = dropping if drops else new
    assert not app.migrate(check=True).problems
    wait_until(lambda: run_jobs(app) == 1, "the job runs")
    assert job.result() == ("all" if drops else "".join(["5", *more]))


def test_refusal_of_a_secret_says_that_jobs_are_not_encrypted() -> None:
    def log_in(passwords: list[pydantic.SecretStr]) -> None: ...

    with pytest.raises(zkv.CodecError, match=r"not encrypted.*get_secret_value"):
        TaskSignature("log_in", log_in).encode(Call(([pydantic.SecretStr("a")],), {}, {}))


def test_older_pydantic_is_refused_with_the_version_to_install(monkeypatch: pytest.MonkeyPatch) -> None:
    def pay(cents: RootModel[int]) -> None: ...

    monkeypatch.setattr(pydantic, "VERSION", "2.10.6")
    with pytest.raises(zkv.InvalidRequest, match=r"pydantic>=2\.11"):
        TaskSignature("pay", pay)
