"""Where the rows of an app lie in the table `documents`.

All keys of an app begin with the same digits, a hash of its name. So they are neighbours, and one log entry can change
a document, a job and a cached result until the shard is split between them.

    DIGITS . NAME . q . QUEUE / . ...  the rows of a work queue
    DIGITS . NAME . r . CALL /         a cached result; each is a key group, so a split can divide the results
    DIGITS . NAME . a . JOB /          the attempts of the job of a Django task; it has a TTL
    DIGITS . NAME . s . TAG /          the last tick of a task's schedule; see `tasks`
    DIGITS RANDOM / ...                a collection that was created in the database NAME

The *partitions* of an app have its tenants; see `tenants`. Where a function here takes the name of an app, that of a
partition gives the same keys with the partition's digits.

The digits only place rows. Two names can have the same digits, so they never show to whom a row belongs.

Each key has a "/", and no letter follows the first one. That tells these rows from those of a collection.
"""

import re
from functools import lru_cache
from hashlib import blake2b
from typing import Final

TABLE: Final = "documents"
SPLITS: Final = tuple(f"{digit:x}" for digit in range(2, 16, 2))  # of the new table: apps are spread over 8 shards
DIGITS: Final = 4
NAME_PATTERN: Final = r"[A-Za-z0-9_-]{1,63}"  # what both a MongoDB database and the pattern of a right can contain
PARTITIONS = 64  # it is part of the data format; only the simulator lowers it
_IN_PARTITION: Final = "\0"  # no database has it in its name
QUEUE: Final = b"q"
RESULT: Final = b"r"
LAST_TICK: Final = b"s"
ATTEMPTS: Final = b"a"
_KEY: Final = re.compile(rb"[0-9a-f]{%d}\.(%b)\.([a-z])\." % (DIGITS, NAME_PATTERN.encode()))


def digits_of(database: str) -> bytes:
    """The hexadecimal digits with which the keys of this app or database begin."""
    return blake2b(database.encode(), digest_size=DIGITS // 2).hexdigest().encode()


def right_name(app: str) -> str:
    """The name by which a right covers an app, with all its collections and tenants."""
    return f"{TABLE}.{app}.*"


def partition(app: str, number: int) -> str:
    """The name of one of an app's partitions. It is never stored or shown."""
    return f"{app}{_IN_PARTITION}{number}"


def partitions(app: str) -> list[str]:
    """The names of all partitions of an app, in the order of their keys."""
    return [partition(app, number) for number in range(PARTITIONS)]


def app_in(name: str) -> str:
    """The name of the app, from that of the app or of one of its partitions."""
    return name.partition(_IN_PARTITION)[0]


@lru_cache(maxsize=4_096)
def app_prefix(app: str) -> bytes:
    """The prefix of all rows of a partition, or of an app except those of its shared collections."""
    name, _, number = app.partition(_IN_PARTITION)
    digits = b"%0*x" % (DIGITS, _first_partition(name) + int(number)) if number else digits_of(name)
    return b"%b.%b." % (digits, name.encode())


def _first_partition(app: str) -> int:
    """The partitions have the block of digits next to that of the app. None of SPLITS lies between the two blocks."""
    return (int(digits_of(app), 16) ^ PARTITIONS) // PARTITIONS * PARTITIONS


def partition_of(key: bytes) -> str:
    """The name of the partition that has this key, or "" if it is in none."""
    found = _KEY.match(key)
    if found is None:
        return ""
    app = found[1].decode()
    number = int(key[:DIGITS], 16) - _first_partition(app)
    return partition(app, number) if 0 <= number < PARTITIONS else ""


def queues_prefix(app: str) -> bytes:
    """The bytes that precede the name of a queue in its keys."""
    return app_prefix(app) + QUEUE + b"."


def queue_prefix(app: str, queue: bytes) -> bytes:
    """The prefix of all rows of one queue."""
    return queues_prefix(app) + queue + b"/."


def results_prefix(app: str) -> bytes:
    """The prefix of all cached results of an app."""
    return app_prefix(app) + RESULT + b"."


def result_key(app: str, call: bytes) -> bytes:
    """The key of the cached result of a call."""
    escaped = call.replace(b"%", b"%25").replace(b"/", b"%2F")
    return b"%b%b.%b/" % (app_prefix(app), RESULT, escaped)


def attempts_key(app: str, job_id: str) -> bytes:
    """The key of the attempts of the job of a Django task."""
    return b"%b%b.%b/" % (app_prefix(app), ATTEMPTS, job_id.encode())


def app_of(key: bytes) -> str:
    """The name of the app that has this queue row or cached result, or "" for any other key of the table."""
    found = _KEY.match(key)
    return found[1].decode() if found else ""


def kind_of(key: bytes) -> bytes:
    """The letter of a row of an app, such as QUEUE, and b"" for any other key of the table."""
    found = _KEY.match(key)
    return found[2] if found else b""
