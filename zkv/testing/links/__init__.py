"""Cuts, delays and throttles the links between the processes of a cluster, on Linux and without root.

Begin with `proxy_network.py`, which controls the process of `proxy.py`. The simulator shares `host_links.py`.
"""
