"""The tables and keys that all uses of the native client share."""

from functools import partial
from random import Random
from typing import Final

from zkv.core.client import admin
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.scene import Table

QUEUE_TABLE: Final = "jobs"
QUEUE: Final = "mail"
TABLES: Final = ("ordered", "scattered", QUEUE_TABLE)
PREFIXES: Final = (b"a/", b"h/", b"t/")  # the queue's rows are between the last two
SHARED_KEYS: Final = tuple([prefix + b"shared" for prefix in PREFIXES])
_SPLIT_KEYS: Final = (b"h/", b"mail/", b"t/")


def draw_tables(rng: Random, *, lone: bool) -> dict[str, Table]:
    """Draw the three tables. Each begins with one shard or two, and sometimes has a single replica.

    With `lone` callers that is rarer, because writes to a table with a single replica take no shortcut turns.
    """
    replicas = [3] * (15 if lone else 3) + [1]
    ordered, scattered, jobs = [partial(admin.create_table, name, replicas=rng.choice(replicas)) for name in TABLES]
    splits = rng.choice([(), (b"t/",)])
    return {
        TABLES[0]: Table(partial(ordered, partitioner="range", splits=splits), (*_SPLIT_KEYS, SHARED_KEYS[1])),
        TABLES[1]: Table(partial(scattered, shards=rng.choice([1, 2])), SHARED_KEYS),
        TABLES[2]: Table(partial(jobs, partitioner="range", delimiter="/"), _SPLIT_KEYS, excluded=(matrix.EVICTION,)),
    }
