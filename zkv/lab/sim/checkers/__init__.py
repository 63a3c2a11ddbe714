"""Checks of the internal state of simulated nodes and coordinators.

Begin with `raft_invariants.py`. It runs after every turn and calls the other modules, so a run ends at the first turn
that breaks a rule. Only `convergence.py` runs after the faults: it checks that the cluster has recovered. The results
that clients see are judged in `zkv.testing.checkers`.
"""
