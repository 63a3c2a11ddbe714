"""A standby: a cluster that has the rows of another one, its source, from that cluster's continuous backup (rule 121).

Begin with `succession`, which decides which point may follow another, and `journal`, which keeps a point in the standby
before `applying` writes it. `standby` joins these steps, and `source` finds the points in the location.
The commands are in `following`, `promotion` and `switching`.
"""
