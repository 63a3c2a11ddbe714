"""The replicated part of a merge of two shards (rule 23).

`entries` lists the steps and defines their log entries; begin there. `state` applies them, and `messages` has what the
two shards send each other. `zkv.core.node.merge` drives the steps.
"""
