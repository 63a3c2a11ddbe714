"""Reads that copies of collections answer, beside transactions, drops, restores, migrations and cuts (rule 117).

`load.py` has the steps. `timeline.py` has the states of one collection and checks each read, and `subjects.py` changes
them. The simulator and `zkv chaos --tenants` run this load.
"""
