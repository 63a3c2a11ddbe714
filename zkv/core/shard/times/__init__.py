"""The commit times of one shard, as its log decides them.

`shard_times` gives each commit its time; begin there. `marks` is the index from times to positions in the kept changes.
`late_commits` records the commits that may have happened long after their times.
"""
