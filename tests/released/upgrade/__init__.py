"""The loads that all run during one upgrade, in `tests/cluster/test_upgrade.py`.

`scene.py` says how to write one. A new stored form or a new message needs a load here, and no cluster of its own.
"""
