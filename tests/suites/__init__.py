"""The suites of `bin/test`. `selection` decides what belongs to each, and `plugin` makes pytest follow it."""
