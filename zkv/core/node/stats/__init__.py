"""Measures the shards of a node, for status commands and for the coordinator's splits and balancing.

`shard_stats` assembles the reports; begin there. `replica_counts` takes sizes from a sample or an `exact_count`, and
`size_histogram` finds their middle. `request_sampler` feeds `request_rate` and `key_sampler`, from which `load_split`
and `hot_keys` follow. Both split keys pass `short_borders`. `tenant_use` sums both samples by tenant.
`request_latencies` measures latencies, and `cpu_reporter` the use of the machine.
"""
