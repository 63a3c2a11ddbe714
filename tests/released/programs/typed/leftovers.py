"""Writes to a document that has fields which the new value lacks."""

from typing import Any

import msgspec
from pydantic import BaseModel
from typing_extensions import TypedDict

from tests.released.programs.program import Site, program, program_on
from tests.released.programs.typed.results import ids, stored


class StrictStruct(msgspec.Struct, forbid_unknown_fields=True):
    id: int
    name: str


@program
def forbid_replace_struct(site: Site) -> object:
    users = site.app.collection("users", StrictStruct)
    if site.writing:
        return users.raw.insert_one({"_id": 1, "name": "a", "old": 1})
    users.replace_one({"id": 1}, StrictStruct(1, "a"))
    return users.find_one({"id": 1})


class Line(BaseModel):
    sku: str
    qty: int


class Cart(BaseModel):
    id: int
    lines: list[Line] = []


def carts_with_notes(site: Site) -> Any:
    carts = site.app.collection("carts", Cart)
    if site.writing:
        lines = [{"sku": "a", "qty": 1, "note": ""}, {"sku": "b", "qty": 2, "note": ""}]
        carts.raw.insert_one({"_id": 1, "lines": lines})
    return carts


@program_on(carts_with_notes)
def leftover_set_new_list(site: Site, carts: Any) -> object:
    carts.update_one({"id": 1}, {"$set": {"lines": [Line(sku="c", qty=1)]}})
    return carts.find_one({})


@program_on(carts_with_notes)
def leftover_remove_and_change(site: Site, carts: Any) -> object:
    cart = carts.find_one({})
    del cart.lines[0]
    cart.lines[0].qty = 5
    carts.replace_one({"id": 1}, cart)
    return carts.find_one({})


@program_on(carts_with_notes)
def leftover_change_qty(site: Site, carts: Any) -> object:
    cart = carts.find_one({})
    cart.lines[0].qty = 5
    carts.replace_one({"id": 1}, cart)
    return carts.find_one({})


@program_on(carts_with_notes)
def leftover_clear(site: Site, carts: Any) -> object:
    carts.replace_one({"id": 1}, Cart(id=1))
    return stored(carts)


@program_on(carts_with_notes)
def leftover_pull_model(site: Site, carts: Any) -> object:
    carts.update_one({"id": 1}, {"$pull": {"lines": {"sku": "a"}}})
    carts.update_one({"id": 1}, {"$push": {"lines": Line(sku="z", qty=1)}})
    return stored(carts)


class Address(BaseModel):
    street: str
    city: str


class Person(BaseModel):
    id: int
    address: Address


@program
def set_nested_drops_derived(site: Site) -> object:
    """Does a new address keep the coordinates that another program gave the old one?"""
    people = site.app.collection("people", Person)
    if site.writing:
        people.insert_one(Person(id=1, address=Address(street="a", city="Oslo")))
        return people.raw.update_one({}, {"$set": {"address.geo": [10, 59]}})
    people.update_one({"id": 1}, {"$set": {"address": Address(street="b", city="Rome")}})
    return stored(people)


class Extra(BaseModel, extra="allow"):
    id: int
    tags: dict[str, int] = {}


@program
def extra_allow_remove(site: Site) -> object:
    items = site.app.collection("items", Extra)
    if site.writing:
        return items.insert_one(Extra(id=1, tags={"a": 1, "b": 2}, colour="red", size={"w": 1, "h": 2}))
    item = items.find_one({"colour": "red"})
    del item.colour, item.tags["a"], item.size["w"]
    items.replace_one({"id": 1}, item)
    return stored(items)


class Noted(msgspec.Struct, omit_defaults=True, rename="camel"):
    id: int
    the_note: str | msgspec.UnsetType = msgspec.UNSET
    n: int = 0


@program
def struct_unset(site: Site) -> object:
    items = site.app.collection("items", Noted, indexes=["the_note"])
    if site.writing:
        return items.insert_many([Noted(1, "x"), Noted(2)])
    found = ids(items.find({"the_note": None}))
    items.replace_one({"id": 1}, Noted(1))
    return found, stored(items)


class Preferences(TypedDict, total=False):
    dark: bool
    lang: str


class Profile(BaseModel):
    id: int
    prefs: Preferences
    many: list[Preferences] = []


@program
def typed_dict_remove(site: Site) -> object:
    profiles = site.app.collection("profiles", Profile)
    if site.writing:
        many = [{"dark": True, "lang": "x"}, {"lang": "y"}]
        return profiles.insert_one(Profile(id=1, prefs={"dark": True, "lang": "en"}, many=many))
    profiles.replace_one({"id": 1}, Profile(id=1, prefs={"lang": "de"}, many=[{"lang": "x"}, {}]))
    replaced = stored(profiles)
    profiles.update_one({"prefs.lang": "de"}, {"$set": {"prefs": {}}})
    return replaced, stored(profiles)


class Card(BaseModel):
    number: str


class CardWithCvc(Card):
    cvc: str


class Iban(BaseModel):
    iban: str


class Payer(BaseModel):
    id: int
    way: CardWithCvc | Card | Iban | None


@program
def union_variants(site: Site) -> object:
    """Does a field of one member of a union stay when another member takes its place?"""
    payers = site.app.collection("payers", Payer)
    if site.writing:
        return payers.insert_one(Payer(id=1, way=CardWithCvc(number="1", cvc="2")))
    updated = []
    for way in (Card(number="1"), Iban(iban="x"), None, CardWithCvc(number="3", cvc="4")):
        payers.update_one({"id": 1}, {"$set": {"way": way}})
        updated.append(stored(payers))
    payers.replace_one({"id": 1}, Payer(id=1, way=Card(number="3")))
    return updated, stored(payers)
