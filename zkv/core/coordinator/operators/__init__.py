"""Carries out the coordinator's plans step by step. Users see a plan as an "operator" in `zkv operators`.

`replace`, `split` and `merge` advance the plans as nodes report progress. `closing` and `drop` are the two steps that
drop a table, and `recovery` handles shards that have lost their majority. `dispatcher` derives the commands to nodes
from the committed plans, within `step_limits`. Begin with `dispatcher`.
"""
