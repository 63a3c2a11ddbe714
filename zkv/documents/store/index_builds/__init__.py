"""Creates, drops, rebuilds and checks indexes while other clients go on writing.

Begin with `builds`, which takes a new index from "not ready" to "ready". It uses `backfill` to add the entries of the
existing documents, and `build_leases` to choose one builder. `rebuilds` rebuilds an index for a newer version of its
library. `validate_command` is the command `validate`, which compares indexes with documents by `entry_comparison`.
"""
