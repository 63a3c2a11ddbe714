"""The parts of a session that outlast a command: its `transaction` and its `subscriptions`.

Each counts its memory in the budget of the connection through `held_bytes`.
"""
