"""The state of a connection, and the commands that use that state in place of a working set.

Begin with `session`, which admits each command and passes it to its handler or to the executor. Most other modules
declare the handlers of one subject through `registry`, such as `transactions` and `subscriptions`. `state` has the
parts of a session that outlast a command.
"""
