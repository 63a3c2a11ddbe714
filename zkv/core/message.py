"""The base class of all messages: a typed msgpack array.

Messages are defined beside the logic that uses them. `zkv.wire.codec` has the table of tags.
"""

import msgspec


class Message(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, gc=False):
    """Encoded as a msgpack array: the tag, if there is one, then the fields in order.

    The order of the fields is the wire format. Append new fields at the end, with a default.
    """


class Report(Message, frozen=True, forbid_unknown_fields=False, gc=False):
    """What a node says about its own state, or the reply to that. A receiver ignores further fields at the end.

    A new field on which safety rests still needs a check of versions.
    """
