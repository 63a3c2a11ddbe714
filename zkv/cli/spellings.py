"""What people guess at the command line and in `zkv shell`: the spellings that are accepted, and hints for others."""

from collections.abc import Sequence
from itertools import takewhile
from typing import Final, NamedTuple

_LISTS: Final = ("nodes", "tables", "shards", "coordinators", "gateways", "operators", "queues")
ACCEPTED: Final[dict[tuple[str, ...], tuple[str, ...]]] = {  # the first words of a line, and what they mean
    **{(word,): ("--version",) for word in ("version", "-v", "-V")},
    **{(noun, verb): (name,) for name in _LISTS for noun in (name, name[:-1]) for verb in ("list", "ls")},
}
# The options that may stand before the command, and whether each takes a value.
_LEADING: Final = {"--address": True, "--keys": True, "--timeout": True, "--table": True, "-t": True, "--json": False}

EQUIVALENTS: Final = {  # by the word of redis-cli or mongosh
    "set": "put KEY VALUE",
    "setex": "put KEY VALUE --ttl 30s",
    "setnx": "put KEY VALUE --if-absent",
    "mset": "mput KEY VALUE ...",
    "del": "delete KEY",
    "unlink": "delete KEY",
    "exists": "get KEY",
    "incrby": "incr KEY --by N",
    "decr": "incr KEY --by -1",
    "decrby": "incr KEY --by -N",
    "ttl": "get KEY --json",
    "keys": "scan --keys-only --prefix TEXT",
    "dbsize": "tables",
    "show": "tables",
    "info": "status",
    "ping": "health",
}
_CHOOSE_DATABASE: Final = ("select", "use")
_ONLY_IN_REDIS: Final = (
    *("expire", "type", "flushall", "flushdb", "multi", "eval", "publish", "subscribe"),
    *("hset", "hget", "hgetall", "hdel", "lpush", "rpush", "lpop", "rpop", "lrange"),
    *("sadd", "smembers", "zadd", "zrange", "xadd", "xread"),
)
OPTION_HINTS: Final = {  # for a command that lacks the option
    "-h": "use `--help`, or `--address HOST:PORT`",
    **dict.fromkeys(("-p", "--host", "--port"), "use `--address HOST:PORT`"),
    "--pattern": "use `scan --prefix TEXT`",
    "--scan": "use `scan --keys-only`",
    "--keys-only": "use `scan --keys-only`",
}


class Line(NamedTuple):
    """A command line in the usual spelling. `leading` has the options that stood before the command."""

    words: list[str]
    leading: list[str]

    @property
    def name(self) -> str:
        """The word in the place of the command, or ""."""
        return next((word for word in self.words if word != "--"), "")


def respelled(arguments: Sequence[str]) -> Line:
    """Return the line that the arguments mean."""
    start = 0
    while start < len(arguments) and (option := arguments[start].partition("=")[0]) in _LEADING:
        start += 2 if _LEADING[option] and option == arguments[start] else 1
    words = list(arguments[start:])
    if words[:1] == ["help"]:
        words = [*takewhile(lambda word: word[:1] != "-", words[1:]), "--help"]  # an option could take it as its value
    for guess, meant in ACCEPTED.items():
        if tuple(words[: len(guess)]) == guess:
            words = [*meant, *words[len(guess) :]]
    return Line(words, list(arguments[:start]))


def hint_for(word: str, commands: Sequence[str], program: str = "") -> str:
    """Suggest what to type in place of a word that is none of the commands, or return "" if nothing fits.

    `program` stands before each suggested command. The hint does not quote an unknown word, which can be a password.
    """
    from difflib import get_close_matches  # not for a line that runs

    word = word.lower()
    if word in commands:
        return f"commands are in lower case: `{program}{word}`"
    if word in EQUIVALENTS:
        return f"use `{program}{EQUIVALENTS[word]}`"
    if word in _CHOOSE_DATABASE:
        return "use `--table NAME` in each command"
    if word in _ONLY_IN_REDIS:
        return "for the commands of Redis, connect `redis-cli` to a gateway"
    return "".join(f"did you mean `{program}{name}`?" for name in get_close_matches(word, commands, n=1, cutoff=0.75))
