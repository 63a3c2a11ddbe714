"""The messages that invalidate the cache of a Redis client."""

ALL = [b"invalidate", None]


def invalidation(key):
    return [b"invalidate", [key.encode()]]
