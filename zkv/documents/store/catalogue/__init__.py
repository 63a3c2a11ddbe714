"""Maps names to collections and views, and holds what one client remembers between operations.

Begin with `catalogue`. `state` gathers it with the client's other caches, which are all hints. `authority` decides what
an operation may open, `leases` shows that long work goes on, and `garbage` deletes the rows of what was dropped.
"""
