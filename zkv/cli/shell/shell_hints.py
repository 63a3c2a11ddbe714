"""What `zkv shell` suggests for a word that is none of its commands, such as a command of Redis."""

from collections.abc import Sequence
from difflib import get_close_matches
from typing import Final

EQUIVALENTS: Final = {  # by the word of redis-cli or mongosh
    "set": "put KEY VALUE",
    "setex": "put KEY VALUE --ttl 30s",
    "setnx": "put KEY VALUE --if-absent",
    "mset": "mput KEY VALUE ...",
    "del": "delete KEY",
    "unlink": "delete KEY",
    "exists": "get KEY",
    "incrby": "incr KEY --by N",
    "keys": "scan --prefix TEXT",
    "dbsize": "tables",
    "show": "tables",
    "info": "status",
    "ping": "health",
}
_CHOOSE_DATABASE: Final = ("select", "use")
_ONLY_IN_REDIS: Final = (
    *("decr", "expire", "ttl", "type", "flushall", "flushdb", "multi", "eval", "publish", "subscribe"),
    *("hset", "hget", "hgetall", "hdel", "lpush", "rpush", "lpop", "rpop", "lrange"),
    *("sadd", "smembers", "zadd", "zrange", "xadd", "xread"),
)


def hint_for(word: str, commands: Sequence[str]) -> str:
    """Suggest what to type in place of a word that is no command of the shell, or return "" if nothing fits.

    The hint does not quote an unknown word, which can be a password.
    """
    word = word.lower()
    if word in commands:
        return f"commands are in lower case: `{word}`"
    if word in EQUIVALENTS:
        return f"use `{EQUIVALENTS[word]}`"
    if word in _CHOOSE_DATABASE:
        return "use `--table NAME` in each command"
    if word in _ONLY_IN_REDIS:
        return "for the commands of Redis, connect `redis-cli` to a gateway"
    return "".join(f"did you mean `{name}`?" for name in get_close_matches(word, commands, n=1, cutoff=0.75))
