"""The update operators, such as `$set`, `$inc` and `$push`.

Each has a function that checks its path and argument and returns a `Modifier`. `updates.update` has the table of their
names. `fields` has the simplest examples.
"""
