"""The commands that show or change a running cluster, with one module for each command or group of commands.

Begin with `status`: its `load_cluster_state` reads the shard map and the status of every process, which most other
commands also use. Commands that change the cluster send a request to the coordinator, and some then poll until the
change is complete.
"""
