"""The uses of crossed runs that go through the Redis and MongoDB gateways.

Begin with `load.py`, which starts the gateways and a use: `trees.py` for Redis, or `documents.py` for MongoDB. A use
records each command with its effect on a model (`tree_model.py`, `document_model.py`). At the end, `model_order`
searches for an order of the commands that explains all replies.

These runs add flushes, renames and wrong clocks to the events. The order must also explain the contents of a restored
backup. In the end, eviction must bring each Redis database within a quota.
"""
