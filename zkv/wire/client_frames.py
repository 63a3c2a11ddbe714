"""Checks frames of clients before they are decoded: which messages they may send, and that they log in.

The tag is enough. zkv encodes each message as an array of less than 16 fields, and each tag in its shortest form.
"""

from typing import Final

from zkv.core.protocol.access_messages import UserRequest
from zkv.core.protocol.required_rights import MESSAGES, Sender

_TAGS: Final = {kind.__struct_config__.tag: needed for kind, needed in MESSAGES.items()}
_FROM_CLIENTS: Final = frozenset(tag for tag, needed in _TAGS.items() if needed is not Sender.SERVER)
_WITHOUT_LOGIN: Final = frozenset(tag for tag, needed in _TAGS.items() if needed is Sender.ANY)
_ARRAY: Final = 0x90  # msgpack: an array of less than 16 elements
_ONE_BYTE: Final = 0xCC  # msgpack: an integer from 128 to 255 follows
_SMALL: Final = 0x80  # lower integers are their own byte
_NO_TOKEN: Final = bytes((_ARRAY | 3, int(UserRequest.__struct_config__.tag or 0), 0xC4, 0))  # and b"" as binary


def admitted_frame(frame: bytes, *, must_log_in: bool) -> bytes | None:
    """Return the frame of a client, or None if its tag is unknown or only coordinators and nodes may send it.

    With `must_log_in`, a request without a login is wrapped in a UserRequest with an empty token.
    """
    tag = _tag_of(frame)
    if tag not in _FROM_CLIENTS:
        return None
    return _NO_TOKEN + frame if must_log_in and tag not in _WITHOUT_LOGIN else frame


def _tag_of(frame: bytes) -> int:
    """Return the tag of the message in a frame, or -1 if its first bytes are not as zkv encodes them."""
    if len(frame) < 2 or frame[0] & 0xF0 != _ARRAY:
        return -1
    if frame[1] < _SMALL:
        return frame[1]
    return frame[2] if frame[1] == _ONE_BYTE and len(frame) > 2 and frame[2] >= _SMALL else -1
