"""The flags of a command. They are integers, because each command tests some and `enum.Flag` is slow."""

from typing import Final

BLOCKS: Final = 1 << 0  # it can wait for a key
RUNS_SCRIPT: Final = 1 << 1  # it gets a ScriptContext and can wait for a worker; no script may call it
PUBLISHES: Final = 1 << 2  # it sends a message after the commit, and writes no key
ALONE: Final = 1 << 3  # it shares no commit with other commands of a pipeline; BLOCKS implies that
BLIND: Final = 1 << 4  # it replaces its keys, so usually nothing has to be read before
NOT_IN_SCRIPTS: Final = 1 << 5
NOT_QUEUED: Final = 1 << 6  # after MULTI, it runs at once
WHILE_SUBSCRIBED: Final = 1 << 7  # a subscriber may send it in version 2 of the protocol
SECRET: Final = 1 << 8  # its arguments can contain a password, so MONITOR does not show them
ONE_STRING: Final = 1 << 9  # it only reads and replaces the string of its first argument; see `engine.shortcut`
ONLY_KEYS: Final = 1 << 10  # it uses the type and the TTL of its keys, and never the content of a string
