"""Redis and MongoDB clients learn why a gateway without the rules of its cluster does not serve them."""

import asyncio

import pytest

from tests.gateway.access.policies import access_of, login_of, rules_of
from tests.gateway.mongo.secured import Secured
from zkv.core.access.rules import AccessRules, Right
from zkv.gateway.redis.commands.all import COMMANDS
from zkv.gateway.redis.engine.rights import Rights
from zkv.gateway.redis.protocol.replies import RedisError

pytestmark = pytest.mark.rule(48)

REASON = "the gateway serves no client: the coordinators have the users of another cluster"


def test_redis_client_gets_the_reason() -> None:
    rules = rules_of(ada=(Right.ADMIN, "*"))
    rights = Rights(access_of(rules, serves_anonymous=True), "10.0.0.1")
    rights.access.use(AccessRules())
    for login in (None, login_of("ada", rules)):
        rights.login = login
        for use in (
            lambda: rights.require(COMMANDS["get"], 0),
            lambda: rights.require_write(0),
            lambda: asyncio.run(rights.log_in(b"ada", b"adaada")),
        ):
            with pytest.raises(RedisError, match=f"ERR {REASON}"):
                use()


def test_mongodb_client_gets_the_reason() -> None:
    secured = Secured()
    secured.access.use(AccessRules())
    login = {"saslStart": 1, "mechanism": "SCRAM-SHA-256", "payload": b"n,,n=admin,r=x"}
    replies = [secured.run("", command) for command in ({"find": "people"}, login)]
    secured.loop.close()
    assert [REASON in reply["errmsg"] for reply in replies] == [True, True]
