"""The codes that errors of the cluster get."""

from zkv.errors import NoSuchTable
from zkv.gateway.mongo.error_replies import Repetition, error_reply


def test_drop_of_the_table_during_a_command_is_no_internal_error() -> None:
    reply = error_reply(NoSuchTable("there is no table 'documents'", advice="create it"), Repetition.WRITE)
    assert reply["codeName"] == "NamespaceNotFound"
    assert "was dropped during the command" in reply["errmsg"]
    assert "create it" not in reply["errmsg"]
    assert "errorLabels" not in reply
