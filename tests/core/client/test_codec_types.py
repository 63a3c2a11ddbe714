"""Pydantic models are codecs, and a type that cannot be decoded is refused when it is given."""

from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Annotated, Any, Literal, NewType, TypeAliasType

import msgspec
import pytest
from pydantic import BaseModel, ConfigDict, Field, RootModel, SecretStr, computed_field, create_model

from zkv.core.client.codecs.value_codec import ValueCodec
from zkv.errors import CodecError, InvalidRequest


class Mail(BaseModel):
    kind: Literal["mail"] = "mail"
    to: str


class Urgent(Mail):
    level: int = 1


class Aliased(BaseModel):
    model_config = ConfigDict(strict=True, extra="forbid", serialize_by_alias=True)
    kind: Literal["aliased"] = "aliased"
    sent_at: datetime = Field(validation_alias="in", serialization_alias="out")

    @computed_field
    def year(self) -> int:
        return self.sent_at.year


class Login(BaseModel):
    password: SecretStr


@dataclass
class Outbox:
    mails: list[Mail]


@dataclass
class Tree:
    children: "list[Tree]"
    path: Path | None = None


class Plain:
    to: str


@dataclass
class WithPlain:
    plain: Plain


class WithModel(msgspec.Struct):
    mail: Mail


MAIL = Mail(to="ada")
ALIASED = Aliased.model_validate({"in": datetime(2020, 1, 2, tzinfo=UTC)})
Mails = TypeAliasType("Mails", list[Mail])
Number = NewType("Number", int)
KEPT = [
    (Mail, MAIL),
    (list[Mail], [MAIL]),
    (Mails, [MAIL]),
    (Number, 5),
    (Mail | None, None),
    (Mail | None, MAIL),
    (Mail | Aliased, ALIASED),
    (Annotated[Mail | Aliased, Field(discriminator="kind")], ALIASED),
    (dict[int, Aliased], {1: ALIASED}),
    (RootModel[list[int]], RootModel[list[int]]([1])),
    (Outbox, Outbox([MAIL])),
    (Tree, Tree([Tree([])])),
    (dict[str, object], {"a": [1]}),
    (Any, [1]),
]
UNUSABLE = [
    Plain,
    list[Plain],
    Plain | None,
    WithPlain,
    WithModel,
    tuple[Mail, Plain],
    BaseModel,
    create_model("Unfinished", part=("Undefined", ...)),
    SimpleNamespace(encode=1, decode=2),
]


@pytest.mark.parametrize(("kind", "value"), KEPT)
def test_value_returns_as_it_was_given(kind: Any, value: object) -> None:
    codec = ValueCodec[object]("t", kind)
    assert codec.decode("k", codec.encode("k", value)) == value


def test_field_is_stored_by_name_and_also_read_by_alias() -> None:
    codec = ValueCodec[Aliased]("t", Aliased)
    assert codec.encode("k", ALIASED) == b'{"kind":"aliased","sent_at":"2020-01-02T00:00:00Z"}'
    assert codec.decode("k", b'{"in":"2020-01-02T00:00:00Z"}') == ALIASED


@pytest.mark.parametrize(
    ("kind", "value", "text"),
    [
        (Mail, Urgent(to="private"), r"\(Urgent\) as Mail"),
        (Mail, {"to": "private"}, r"\(dict\) as Mail"),
        (Mail, Mail.model_construct(to=["private"]), r"at `\$.to`"),
        (Mail, object(), "object"),
        (Login, Login(password=SecretStr("private")), r"value.password \(SecretStr\)"),
    ],
)
def test_value_that_would_change_is_refused_and_not_quoted(kind: Any, value: object, text: str) -> None:
    with pytest.raises(CodecError, match=text) as caught:
        ValueCodec[object]("t", kind).encode("k", value)
    assert "private" not in str(caught.value)


@pytest.mark.parametrize("kind", UNUSABLE)
def test_unusable_codec_is_refused_when_it_is_given(kind: Any) -> None:
    with pytest.raises(InvalidRequest, match="a codec"):
        ValueCodec("t", kind)
