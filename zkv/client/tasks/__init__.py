"""The tasks of an app, as programs declare and queue them.

Begin with `decorators`, which makes a `task` of a function. `zkv.core.apps.tasks` has the rules of the stored jobs,
and `zkv.worker` runs them.
"""
