"""The stages of pipelines, grouped by what they do.

Each module has a table `STAGES`, which maps a name such as `$match` to a function that compiles its specification into
a `Stage`. `aggregation.pipeline` joins these tables. `selecting` has the simplest examples.
"""
