"""Keys in each encoding of Redis. `dumps.json` has their payloads from real servers, by server and key.

To add those of a server: `python -m tests.gateway.redis.dumps NAME PROGRAM`.
"""

import io
import json
import sys
import tempfile
from pathlib import Path

from tests.moving.redis_servers import redis_server
from zkv.gateway.redis.model.rdb.files import write_file

FILE = Path(__file__).with_suffix(".json")
NUMBERS = "0 12 13 127 128 -1 -4096 4095 4096 -32769 8388608 2147483648 -9223372036854775808 007"
COMMANDS = [
    line.split()
    for line in f"""
SET number -70000
SET compressed {"abc" * 100}
RPUSH list {NUMBERS} {"x" * 64} {"y" * 300} {"z" * 16378} end
SADD short-numbers 1 -2
SADD long-numbers 1 -5000000000
SADD set a 5
SADD large-set {"a" * 70} 5
HSET hash b 1 a text
HSET large-hash b {"v" * 70} a 1
ZADD zset 1.5 b 1.5 a -inf c 3 7
ZADD large-zset 0.1 {"m" * 70} inf a
XADD stream 1-5 f 1 g 2
XADD stream 2-0 f 3 g 4
XADD stream 3-0 other x
XADD stream 18446744073709551615-1 f 5 g 6
XGROUP CREATE stream workers 0
XGROUP CREATE stream idle $
XREADGROUP GROUP workers ada COUNT 2 STREAMS stream >
XREADGROUP GROUP workers bob COUNT 1 STREAMS stream >
XDEL stream 2-0
XGROUP CREATE empty-stream workers $ MKSTREAM
PFADD visitors {" ".join(map(str, range(50)))}
""".strip().splitlines()
]
KEYS = [*dict.fromkeys([words[2] if words[0] == "XGROUP" else words[1] for words in COMMANDS if words[1] != "GROUP"])]
UNSUPPORTED = [  # not each server has these commands; of their keys, zkv supports only the hashes
    line.split()
    for line in f"""
HSET field-ttl a 1 b 2
HEXPIRE field-ttl 900000000 FIELDS 1 a
HSET large-field-ttl a {"v" * 70} b 2
HEXPIRE large-field-ttl 900000000 FIELDS 1 a
ARSET array 0 text 12 3.5 {"v" * 70}
XADD producers IDMP p i * f v
XADD released 1-1 f v
XGROUP CREATE released g 0
XREADGROUP GROUP g c STREAMS released >
XNACK released g FAIL IDS 1 1-1
VADD vectors VALUES 2 1 2 a
""".strip().splitlines()
]


def file_bytes(libraries, records):
    """An RDB file."""
    write_file(file := io.BytesIO(), libraries, records)
    return file.getvalue()


def recorded() -> dict[str, dict[str, bytes]]:
    """The payloads."""
    servers = json.loads(FILE.read_text()) if FILE.exists() else {}
    return {name: {key: bytes.fromhex(text) for key, text in keys.items()} for name, keys in servers.items()}


def _record(name: str, program: str) -> None:
    with tempfile.TemporaryDirectory() as folder, redis_server(program, Path(folder)) as redis:
        for words in COMMANDS:
            redis.ask(*words)
        replies = redis.ask_all([tuple(words) for words in UNSUPPORTED])
        failed = {words[1] for words, reply in zip(UNSUPPORTED, replies, strict=True) if isinstance(reply, Exception)}
        own = {key: redis.ask("DUMP", key) for key in sorted({*map(bytes.decode, redis.ask("KEYS", "*"))} - failed)}
    servers = recorded() | {name: own}
    texts = {server: {key: one.hex() for key, one in keys.items()} for server, keys in servers.items()}
    FILE.write_text(json.dumps(texts, indent=1) + "\n")


if __name__ == "__main__":
    _record(*sys.argv[1:])
