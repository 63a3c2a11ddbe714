"""Imports all modules with handlers, so that the table of commands is complete."""

from zkv.gateway.redis.commands import (
    bits,
    geo,
    hash_expiry,
    hashes,
    hyperloglog,
    keyless,
    keys,
    lists,
    scripting,
    sets,
    sorted_set_algebra,
    sorted_set_ranges,
    sorted_sets,
    sorting,
    stream_groups,
    streams,
    strings,
)
from zkv.gateway.redis.commands.registry import COMMANDS

__all__ = ["COMMANDS"]

GROUPS = {
    "string": (strings, bits),
    "generic": (keys, keyless, sorting),
    "hash": (hashes, hash_expiry),
    "list": (lists,),
    "set": (sets,),
    "sorted-set": (sorted_sets, sorted_set_ranges, sorted_set_algebra),
    "stream": (streams, stream_groups),
    "geo": (geo,),
    "hyperloglog": (hyperloglog,),
    "scripting": (scripting,),
}
