"""Executes the commands of all connections, and commits their writes.

Begin with `executor`. A batch of commands first waits for its keys in `key_queues`. Then `attempts` loads the rows,
runs the handlers on a working set and commits, and repeats that if another client has changed a row. Such a sequence of
attempts is called an execution. `reserved_keys` and `turns` help a write to succeed on a contended key.
`watched_keys` decides whether an EXEC fails, and `error_replies` how an error of the cluster is reported.

`shortcut` serves the most frequent commands on strings without an execution. `blocked_clients`, `tracking` and
`redelivery_acknowledgements` keep the state that outlasts a command. `sweeper` deletes the rows that belong to no key.
"""
