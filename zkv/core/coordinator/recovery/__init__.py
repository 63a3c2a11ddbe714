"""Recovers the shard map from the nodes after all coordinators have lost their data directories.

`cluster_search` decides whether coordinators without a map found a new cluster or recover one; begin there.
`rebuilt_map` computes the map from what the nodes store. `unplanned_changes` then completes the splits and merges whose
plans were lost.

`zkv recover cluster` follows a `plan`. For it, a coordinator founds a `new_group`, whose map lacks the `lost_nodes`.
"""
