"""Logins with SCRAM-SHA-256."""

from collections.abc import Mapping
from typing import Any, Final

from bson import Binary

from zkv.core.access.changes import find_user
from zkv.core.access.scram import LoginRefused
from zkv.documents.errors import Code, DocumentError
from zkv.gateway.access.logins import LoginPostponed
from zkv.gateway.mongo import roles
from zkv.gateway.mongo.call import Call, Reply
from zkv.gateway.mongo.command_fields import ANY, DOCUMENT, FLAG, INTEGER, TEXT
from zkv.gateway.mongo.command_table import Needs
from zkv.gateway.mongo.handlers import command

MECHANISM: Final = "SCRAM-SHA-256"
_CONVERSATION: Final = 1  # a connection has one at a time


@command(
    "saslStart",
    right=Needs.NOTHING,
    fields={"mechanism": TEXT, "payload": ANY, "options": DOCUMENT, "autoAuthorize": FLAG},
)
async def start(call: Call) -> Reply:
    """Begin a login: return the challenge to the client's first message."""
    _require_users(call)
    call.gateway.access.require_rules()
    return {**_challenge(call, call.command), "ok": 1.0}


def speculative(call: Call) -> dict[str, Any]:
    """Return the fields about logins that `hello` adds if the cluster has users.

    They are the supported mechanisms, if the driver asks for them, and the challenge of a login that the driver begins
    within `hello`. If that login cannot begin, the challenge is left out, and the driver falls back to `saslStart`.
    """
    caller, found = call.caller, dict[str, Any]()
    if not caller.access.has_users:
        return found
    if "saslSupportedMechs" in call.command:
        found["saslSupportedMechs"] = [MECHANISM]  # also for an unknown user
    begun = call.command.get("speculativeAuthenticate")
    if isinstance(begun, Mapping) and begun.get("mechanism") == MECHANISM:
        try:
            found["speculativeAuthenticate"] = _challenge(call, begun)
        except DocumentError:  # the driver then sends `saslStart`, and gets the error
            return found
    return found


def _challenge(call: Call, command: Mapping[str, Any]) -> dict[str, Any]:
    mechanism, message, options = command.get("mechanism"), command.get("payload"), command.get("options")
    if mechanism != MECHANISM:
        raise DocumentError(f"the mechanism must be {MECHANISM}", Code.MechanismUnavailable)
    access, peer = call.gateway.access, call.peer
    peer.login = None
    peer.conversation = access.logins.begin_scram(access.rules)
    peer.has_last_message = not (isinstance(options, Mapping) and options.get("skipEmptyExchange"))
    try:
        reply = peer.conversation.challenge(_payload(message))
    except LoginRefused as error:
        peer.conversation = None
        raise DocumentError("Authentication failed.", Code.AuthenticationFailed) from error
    return {"conversationId": _CONVERSATION, "done": False, "payload": Binary(reply)}


@command("saslContinue", right=Needs.NOTHING, fields={"conversationId": INTEGER, "payload": ANY, "mechanism": TEXT})
async def proceed(call: Call) -> Reply:
    """Check the client's proof. Older drivers send one more, empty message."""
    _require_users(call)
    peer = call.peer
    conversation, peer.conversation = peer.conversation, None
    if conversation is None:
        if peer.login is None or not peer.has_last_message:
            raise DocumentError("No SASL session state found", Code.ProtocolError)
        peer.has_last_message = False
        return {"conversationId": _CONVERSATION, "done": True, "payload": Binary(b""), "ok": 1.0}
    proof = _payload(call.command.get("payload"))
    try:
        peer.login, reply = await call.gateway.access.logins.finish_scram(conversation, proof, peer.host)
    except LoginPostponed as error:
        raise DocumentError(f"Authentication failed: {error}", Code.AuthenticationFailed) from error
    except LoginRefused as error:
        raise DocumentError("Authentication failed.", Code.AuthenticationFailed) from error
    is_done = not peer.has_last_message
    return {"conversationId": _CONVERSATION, "done": is_done, "payload": Binary(reply), "ok": 1.0}


def _payload(message: object) -> bytes:
    if not isinstance(message, bytes):
        raise DocumentError("the field 'payload' must be binary data", Code.TypeMismatch)
    return bytes(message)


def _require_users(call: Call) -> None:
    """Refuse a login if the cluster has no users, so that no driver believes that it is authenticated."""
    if not call.gateway.access.has_users:
        raise DocumentError("the gateway has no users; connect without a user name", Code.AuthenticationFailed)


@command("authenticate", right=Needs.NOTHING, fields={"mechanism": TEXT, "user": TEXT})
async def other_mechanism(call: Call) -> Reply:
    """Refuse the command `authenticate`, which drivers send for X.509 logins. Only SCRAM is supported."""
    _require_users(call)
    raise DocumentError(f"the mechanism must be {MECHANISM}", Code.MechanismUnavailable)


@command("logout", right=Needs.NOTHING)
async def logout(call: Call) -> Reply:
    """End the login."""
    call.peer.login = None
    return {"ok": 1.0}


@command("connectionStatus", right=Needs.NOTHING, fields={"showPrivileges": FLAG})
async def connection_status(call: Call) -> Reply:
    """The user of the connection and its roles."""
    caller, rules = call.caller, call.gateway.access.rules
    name = caller.login.user if caller.login is not None and caller.login.is_valid(rules) else ""
    user = find_user(rules.policy, name)
    own = user.roles if user is not None else ()
    info: dict[str, object] = {
        "authenticatedUsers": [{"user": name, "db": roles.databases_of(user)[0]}] if user is not None else [],
        "authenticatedUserRoles": roles.described_roles(own),
    }
    if call.command.get("showPrivileges"):
        info["authenticatedUserPrivileges"] = roles.privileges(rules.policy, own)
    return {"authInfo": info, "ok": 1.0}
