"""The codes of errors, and the names of these codes."""

import pytest

from zkv.errors import NoSuchTable
from zkv.gateway.mongo.error_replies import Repetition, error_reply


def test_drop_of_the_table_during_a_command_is_no_internal_error() -> None:
    reply = error_reply(NoSuchTable("there is no table 'documents'", advice="create it"), Repetition.WRITE)
    assert reply["codeName"] == "NamespaceNotFound"
    assert "was dropped during the command" in reply["errmsg"]
    assert "create it" not in reply["errmsg"]
    assert "errorLabels" not in reply


@pytest.mark.parametrize(
    ("command", "name"),
    [
        ({"find": "people", "filter": {"$text": {}}}, "NoSuchKey"),
        ({"find": "people", "filter": {"$expr": {"$unknown": 1}}}, "InvalidPipelineOperator"),
        ({"find": "people", "filter": {"$expr": {"$toInt": "x"}}}, "ConversionFailure"),
        ({"find": "people", "collation": {"locale": "en", "version": "1"}}, "IncompatibleCollationVersion"),
        (
            {"delete": "people", "deletes": [{"q": {"x": 1}, "limit": 1}], "writeConcern": {"w": "east"}},
            "UnknownReplWriteConcern",
        ),
        (
            {"createIndexes": "people", "indexes": [{"key": {"a": 1}, "name": "a", "x": 1}]},
            "InvalidIndexSpecificationOption",
        ),
        ({"dropUser": "absent"}, "UserNotFound"),
    ],
)
def test_code_has_the_name_that_mongodb_gives_it(secured, command, name):
    reply = secured.run("admin", command)
    assert reply.get("writeConcernError", reply).get("codeName") == name, reply
