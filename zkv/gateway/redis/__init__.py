"""The Redis protocol of the gateway, in six layers. Each layer imports only those below it in this list.

- `server`: connections, their sessions, and the service that builds all parts.
- `engine`: executes commands and commits their writes.
- `cluster`: reads and writes the rows in zkv, and relays messages between gateways.
- `commands`: the handlers, which are functions of keys in memory.
- `model`: how keys lie in rows, and the working set on which handlers work.
- `protocol`: the bytes of commands and replies, and the limits.

To follow one command, begin with `server.connection`. To add one, begin with `commands.strings`.
"""
