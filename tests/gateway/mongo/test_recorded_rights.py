"""rights.txt has the users that may run each command. `-` is a client without a login."""

from contextlib import closing
from pathlib import Path

from tests.gateway.mongo.examples import EXAMPLES
from tests.gateway.mongo.secured import GRANTS, Document, Secured
from zkv.documents.errors import Code

RECORDED = Path(__file__).with_name("rights.txt")


def is_permitted(user: str, command: Document) -> bool:
    secured = Secured()
    with closing(secured.loop):
        secured.insert("shop.people", {"_id": 1}, {"_id": 2})
        if "getMore" in command:
            found = secured.run(user, {"find": "people", "batchSize": 1})
            if not found["ok"]:
                return False
            command = command | {"getMore": found["cursor"]["id"]}
        return secured.run(user, command).get("code") != Code.Unauthorized


def permitted_users() -> list[str]:
    return [
        f"{name}: {' '.join(user or '-' for user in ('', *GRANTS) if is_permitted(user, command))}"
        for name, command in sorted(EXAMPLES.items())
    ]


def test_each_command_needs_the_recorded_rights() -> None:
    assert permitted_users() == RECORDED.read_text().splitlines()
