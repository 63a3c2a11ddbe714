"""Models for documents that another model has written."""

from dataclasses import dataclass, field
from typing import Literal

from pydantic import AliasChoices, BaseModel, Field


@dataclass
class Line:
    sku: str
    count: int = 1


@dataclass
class Cart:
    id: int
    lines: list[Line] = field(default_factory=list)
    by_name: dict[str, Line] = field(default_factory=dict)
    credits: int = 10
    rank: int = 0


class Card(BaseModel):
    kind: Literal["card"] = "card"
    number: str
    fee: int = 0


class Bill(BaseModel):
    kind: Literal["bill"] = "bill"
    days: int


class Renamed(BaseModel):
    id: int
    remark: str = Field("", validation_alias=AliasChoices("remark", "note"))
