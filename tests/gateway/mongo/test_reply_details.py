"""Details of replies that Django and Parse Server read."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.differential.mongo_servers import Client, in_memory


@pytest.fixture
def client() -> Iterator[Client]:
    with in_memory() as server, closing(server.link()) as link:
        client = Client(link, "blog")
        client.ask({"insert": "posts", "documents": [{"_id": 1, "tags": ["a", {"$odd": 1}]}, {"_id": 2, "tags": "a"}]})
        yield client


def test_a_query_by_distance_names_the_field_that_lacks_an_index(client: Client) -> None:
    assert "field=place " in client.ask({"find": "posts", "filter": {"place": {"$nearSphere": [1, 2]}}})["errmsg"]


def test_explain_has_its_version_and_the_command(client: Client) -> None:
    command = {"aggregate": "posts", "pipeline": [{"$match": {"tags": "a"}}], "cursor": {}}
    for reply in (client.ask({"explain": command}), client.ask(command | {"explain": True})):
        assert next(iter(reply.items())) == ("explainVersion", "1")
        assert reply["command"].items() >= (command | {"$db": "blog"}).items()


def test_all_compares_an_element_with_an_unknown_operator_as_a_value(client: Client) -> None:
    client.ask({"createIndexes": "posts", "indexes": [{"key": {"tags": 1}, "name": "tags"}]})
    for elements, count in (([{"$odd": 1}], 1), (["a", {"$odd": 1}], 1), (["a", {"$odd": 1, "$in": 1}], 0)):
        assert client.ask({"count": "posts", "query": {"tags": {"$all": elements}}})["n"] == count
    assert client.ask({"count": "posts", "query": {"tags": {"$all": [{"$gt": 1}]}}})["code"] == 2
