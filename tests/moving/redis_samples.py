"""Sample data for imports from Redis and exports to it."""

LIBRARY = b"#!lua name=moved\nredis.register_function('one', function() return 1 end)"
LATER_MS = 4_000_000_000_000
