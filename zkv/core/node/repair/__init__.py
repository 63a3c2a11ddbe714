"""Replicas whose stored rows are damaged (rule 77).

`marks` finds them before the node starts, and `service` gets them a snapshot. `log_copies` lets a sound voter win an
election in which it needs the vote of a damaged replica with a longer log.
"""
