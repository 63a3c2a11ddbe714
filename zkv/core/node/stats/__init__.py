"""Measures the shards of a node, for status commands and for the coordinator's splits and balancing.

`shard_stats` assembles the reports; begin there. `row_counter` and `size_histogram` measure sizes in the background.
`request_sampler` feeds `request_rate` and `key_sampler`, from which split keys and `hot_keys` follow. `key_counter`
keeps exact counts of Redis keys, `request_latencies` measures latencies, and `cpu_reporter` the use of the machine.
"""
