"""Tests with the programs, guides and stored data of earlier releases. To record a release:

1. At its commit, write `formatN-COMMIT.tar.xz` with a module `stored_*.py` that stores its new forms, and
   `surface-COMMIT.json` with `python -m tests.released.surface`.
2. Archive the users' values of the release before it with `python -m tests.released.usage.runs COMMIT`.
3. Name both releases in `tests/cluster/released_cluster.py`. Empty `last_release.toml`, `BREAKS` in
   `test_last_manual.py`, and `REMOVED` in `test_release.py`.
"""
