"""The outcomes in the audit log, and what it shows of a command."""

from enum import StrEnum
from typing import Final

from zkv.core.message import Message
from zkv.core.protocol.messages import DropTable

_SHOWN: Final = (  # fields of commands that the audit log contains
    "name",
    "is_new",
    "names",
    "settings",
    "max_bytes",
    "when_full",
    "action",
    "kind",
    "node",
    "replacement",
    "shard",
    "source",
    "target",
    "operator",
    "role",
    "roles",
    "right",
    "tables",
    "is_granted",
    "requests_per_s",
    "bytes_per_s",
)


class Outcome(StrEnum):
    """The field `outcome` of an event."""

    DONE = "done"
    FAILED = "failed"  # without an effect
    REFUSED = "refused"  # for a missing right, or a wrong password
    UNKNOWN = "unknown"
    PERMITTED = "permitted"  # the event precedes the request
    FORWARDED = "forwarded"  # the shard's leader logs the outcome


def command_fields(command: Message) -> dict[str, object]:
    """Return the fields of an administrative command, without keys, values and secrets."""
    fields = {name: value for name in _SHOWN if (value := getattr(command, name, None)) not in (None, "")}
    if "source" in fields:  # in an event, that is the address of the client
        fields["from"] = fields.pop("source")
    kind = DropTable if isinstance(command, DropTable) else type(command)
    return {"command": kind.__name__, **fields}
