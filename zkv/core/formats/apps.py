"""Where the rows of an app lie in the table `documents`.

All keys of an app begin with the same digits, a hash of its name. So they are neighbours, and one log entry can change
a document, a job and a cached result until the shard is split between them.

    DIGITS . NAME . q . QUEUE / . ...  the rows of a work queue
    DIGITS . NAME . r . CALL /         a cached result; each is a key group, so a split can divide the results
    DIGITS . NAME . a . JOB /          the attempts of the job of a Django task; it has a TTL
    DIGITS . NAME . s . TAG /          the last tick of a task's schedule; see `tasks`
    DIGITS RANDOM / ...                a collection that was created in the database NAME

The digits only place rows. Two names can have the same digits, so they never show to whom a row belongs.

Each key has a "/", and no letter follows the first one. Release 0.5.0 would take such a row for one of a collection.
"""

import re
from hashlib import blake2b
from typing import Final

TABLE: Final = "documents"
SPLITS: Final = tuple(f"{digit:x}" for digit in range(2, 16, 2))  # of the new table: apps are spread over 8 shards
DIGITS: Final = 4
NAME_PATTERN: Final = r"[A-Za-z0-9_-]{1,63}"  # what both a MongoDB database and the pattern of a right can contain
QUEUE: Final = b"q"
RESULT: Final = b"r"
LAST_TICK: Final = b"s"
ATTEMPTS: Final = b"a"
_KEY: Final = re.compile(rb"[0-9a-f]{%d}\.(%b)\.([a-z])\." % (DIGITS, NAME_PATTERN.encode()))


def digits_of(database: str) -> bytes:
    """The hexadecimal digits with which the keys of this app or database begin."""
    return blake2b(database.encode(), digest_size=DIGITS // 2).hexdigest().encode()


def app_prefix(app: str) -> bytes:
    """The prefix of all rows of an app, except those of its collections."""
    return b"%b.%b." % (digits_of(app), app.encode())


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
