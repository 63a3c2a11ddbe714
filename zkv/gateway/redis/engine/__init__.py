"""Executes the commands of all connections, and commits their writes.

Begin with `execution`: a batch of commands waits for its keys in `key_queues`, and `attempts` then loads the rows, runs
the handlers and commits, until no other client has interfered. `shortcut` serves the most frequent commands on strings
without an execution. `blocked_clients`, `tracking` and `redelivery` keep what outlasts a command. `sweeper`
deletes the rows that belong to no key.
"""
