"""Keeps the backups of different clusters apart, if they meet in one location (rule 87).

`marks` defines the empty files that record the cluster of each backup, and the adoptions of a location. `claims` finds
the owner from them. `samples` compares backups whose relation is not recorded. `inventory` reads all this from a
location, and `duties` has the steps that jobs and restores take.
"""
