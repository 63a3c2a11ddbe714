"""The part of a node in commit times.

`node_clock` has the node's time, and exchanges it with clients and peers. `leader_times` puts it into log entries, and
promises that no commit gets an earlier one. `timed_reads` lets a read wait for that promise. `peer_clocks` finds the
time of day without a coordinator.
"""
