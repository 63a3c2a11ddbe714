"""The console's searches and edits of documents, through the commands of a gateway in memory."""

import asyncio
from collections.abc import Iterator
from threading import current_thread
from typing import Any

import pytest
from bson import Binary, Int64, json_util

from tests.gateway.access.policies import login_of
from tests.gateway.mongo.secured import Secured
from zkv.errors import AccessDeniedError, ConditionFailed, InvalidRequest
from zkv.gateway.dashboard import documents
from zkv.gateway.dashboard.documents import Documents
from zkv.gateway.dashboard.mongo_commands import MongoCommands
from zkv.gateway.dashboard.sources import Edit
from zkv.gateway.http import limits

pytestmark = pytest.mark.rule(40)


class People(Secured):
    user, source = "writer", "shop.people"

    def call(self, method: str, *arguments: Any) -> Any:
        commands = MongoCommands(self.gateways[0], login_of(self.user, self.access.rules), "")
        return self.loop.run_until_complete(getattr(Documents(commands, self.source), method)(*arguments))

    def pages(self, search: str) -> list[list[str]]:
        pages = [self.call("page", search, None)]
        while pages[-1]["cursor"]:
            pages.append(self.call("page", search, pages[-1]["cursor"]))
        return [[item["label"] for item in page["items"]] for page in pages]

    def first(self) -> Any:
        return self.call("item", self.call("page", "", None)["items"][0]["name"], None, "", None)

    def replace(self, item: Any, old: str, new: str) -> None:
        self.call("edit", Edit("set", item["name"], item["seen"], item["value"].replace(old, new)))


@pytest.fixture
def people() -> Iterator[People]:
    made = People()
    yield made
    assert (len(made.gateways[0].cursors), made.gateways[0].running) == (0, {})
    made.loop.close()


def test_a_search_without_an_index_reads_a_part_for_each_page(people: People, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(documents, "_WINDOW", 4)
    monkeypatch.setattr(limits, "CONSOLE_PAGE_ITEMS", 2)
    monkeypatch.setattr(limits, "CONSOLE_SEARCH_S", 0)
    people.insert("shop.people", *[{"_id": one, "n": n} for n, one in enumerate([*range(9), "a", {"b": 1}, True])])
    assert people.pages("{n: 11}") == [[], [], ["true"]]
    everything = [*"012345678", '"a"', '{"b": 1}', "true"]
    for search in ("", "{n: {$gte: 0}}"):
        assert [label for page in people.pages(search) for label in page] == everything
    people.ok("admin", {"createIndexes": "people", "indexes": [{"key": {"n": 1}, "name": "n"}]})
    assert people.pages("{n: {$gte: 9}}") == [['"a"', '{"b": 1}'], ["true"]]


def test_views_and_collations_are_searched(people: People) -> None:
    people.ok("admin", {"create": "people", "collation": {"locale": "en", "strength": 2}})
    people.ok(
        "admin",
        {
            "create": "names",
            "viewOn": "people",
            "pipeline": [{"$project": {"_id": 0}}],
            "collation": {"locale": "en", "strength": 2},
        },
    )
    people.insert("shop.people", {"_id": "a", "name": "Ada"})
    assert people.pages('{name: "ADA"}') == [['"a"']]
    people.user, people.source = "browser", "shop.names"
    assert people.pages("") == [["no _id"]]


def test_edits_keep_indexes_and_validators(people: People) -> None:
    people.ok("admin", {"create": "people", "validator": {"name": {"$type": "string"}}})
    people.ok("admin", {"createIndexes": "people", "indexes": [{"key": {"name": 1}, "name": "n", "unique": True}]})
    people.insert("shop.people", {"_id": 1, "name": "ada", "n": Int64(1)})
    people.call("edit", Edit("set", "", "", '{name: "alan"}'))
    item = people.first()
    for old, new, what in [('"ada"', "5", "validation"), ("ada", "alan", "duplicate"), ('"_id": 1', '"_id": 2', "_id")]:
        with pytest.raises(InvalidRequest, match=what):
            people.replace(item, old, new)
    with pytest.raises(InvalidRequest):
        people.replace(item, item["value"], '{$set: {name: "x"}}')
    people.replace(item, "ada", "grace")
    assert (people.pages('{name: "grace"}'), type(people.documents("shop.people")[0]["n"])) == ([["1"]], Int64)
    with pytest.raises(ConditionFailed):
        people.call("edit", Edit("delete", item["name"], item["seen"]))
    people.call("edit", Edit("delete", item["name"], people.first()["seen"]))
    assert [one["name"] for one in people.documents("shop.people")] == ["alan"]


def test_a_write_between_comparison_and_commit_is_not_lost(people: People, monkeypatch: pytest.MonkeyPatch) -> None:
    people.insert("shop.people", {"_id": 1, "name": "ada", "n": 1})
    other = MongoCommands(people.gateways[1], login_of("writer", people.access.rules), "")
    replacement, update = documents._replacement, {"q": {"_id": 1}, "u": {"$set": {"n": 1.0}}}

    def interfere(*arguments: Any) -> bytes:
        asyncio.run_coroutine_threadsafe(other("shop", {"update": "people", "updates": [update]}), people.loop).result()
        return replacement(*arguments)

    monkeypatch.setattr(documents, "_replacement", interfere)
    with pytest.raises(ConditionFailed):
        people.replace(people.first(), "ada", "grace")
    assert repr(people.documents("shop.people")) == repr([{"_id": 1, "name": "ada", "n": 1.0}])


def test_a_large_document_is_shown_in_part_and_not_edited(people: People, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CONSOLE_VALUE_BYTES_MAX", 100)
    monkeypatch.setattr(limits, "CONSOLE_SHOWN_BYTES", 100)
    people.insert("shop.people", {"_id": 1, "photo": bytes(200), "name": "ada"})
    item = people.first()
    assert ("fixed" in item, '"name": "ada"' in item["value"], len(item["value"]) < 100) == (True, True, True)


def test_the_commands_check_the_rights(people: People) -> None:
    people.insert("shop.people", {"_id": 1, "name": "ada"})
    people.user = "reader"
    with pytest.raises(AccessDeniedError):
        people.replace(people.first(), "ada", "grace")
    people.user = "other"
    with pytest.raises(AccessDeniedError):
        people.pages("")


def test_saves_are_converted_in_one_thread_beside_the_loop(people: People, monkeypatch: pytest.MonkeyPatch) -> None:
    threads, encode_exactly = set(), documents.encode_exactly
    monkeypatch.setattr(documents, "encode_exactly", lambda new: threads.add(current_thread()) or encode_exactly(new))
    source = Documents(MongoCommands(people.gateways[0], login_of("writer", people.access.rules), ""), people.source)
    people.insert("shop.people", {"_id": 0})

    async def save_all() -> None:
        texts = [f'{{"_id": {number}, "a": {[0] * 1_000}}}' for number in range(1, 5)]
        await asyncio.gather(*[source.edit(Edit("set", "", "", text)) for text in texts])

    people.loop.run_until_complete(save_all())
    assert len(people.documents("shop.people")) == 5
    assert len(threads) == 1
    assert current_thread() not in threads


def test_programs_get_extended_json_beside_the_texts_of_the_page(people: People) -> None:
    uuid = Binary(bytes(16), 4)
    people.insert("shop.people", {"_id": uuid, "friends": [uuid] * 20})
    item = people.first()
    assert [json_util.loads(item["value"])] == people.documents("shop.people")
    assert json_util.loads(item["label"]) == uuid
    assert item["shell_label"] == 'UUID("00000000-0000-0000-0000-000000000000")'
    assert ("$" in item["shell_preview"], item["shell_preview"][-1]) == (False, "…")
    assert people.pages(item["shell_value"]) == [[item["label"]]]


def test_a_summary_has_the_count_and_the_indexes(people: People) -> None:
    people.user = "reader"
    assert people.call("summary") == {"count": 0, "indexes": []}
    people.insert("shop.people", {"n": 1}, {"n": 2})
    index = {"key": {"n": -1}, "name": "n", "unique": True, "expireAfterSeconds": 1}
    people.ok("admin", {"createIndexes": "people", "indexes": [index]})
    indexes = [
        {"name": "_id_", "key": '{"_id": 1}', "options": []},
        {"name": "n", "key": '{"n": -1}', "options": ["unique", "expireAfterSeconds: 1"]},
    ]
    assert people.call("summary") == {"count": 2, "indexes": indexes}
    people.ok("admin", {"create": "names", "viewOn": "people", "pipeline": []})
    people.user, people.source = "browser", "shop.names"
    assert people.call("summary") == {"count": None, "indexes": []}


def test_a_summary_reads_no_documents(people: People, monkeypatch: pytest.MonkeyPatch) -> None:
    people.insert("shop.people", *[{"_id": n, "name": "stored text"} for n in range(200)])
    answers, ask = [], people.memory.ask
    monkeypatch.setattr(people.memory, "ask", lambda request: answers.append(ask(request)) or answers[-1])
    assert people.call("summary")["count"] == 200
    assert "stored text" not in repr(answers)
    people.first()
    assert "stored text" in repr(answers)
