"""The arguments of redis.call as the words of a command."""

from typing import Any

from zkv.gateway.redis.protocol.replies import RedisError


def command_word(word: Any) -> bytes:
    """The word for a string or a number of Lua."""
    if isinstance(word, bytes):
        return word
    if isinstance(word, int | float) and not isinstance(word, bool):
        return b"%d" % word if abs(word) < 2**63 and word == int(word) else b"%.17g" % word
    raise RedisError("ERR Lua redis lib command arguments must be strings or integers")
