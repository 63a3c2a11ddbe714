"""The commands that read and write rows.

Begin with `rows`, which has the simple ones such as `zkv put` and `zkv scan`. `transact`, `watch` and `lock` have one
command each. `lock_supervisor` is the process that stops the command of `zkv lock` before its lock can expire.
"""
