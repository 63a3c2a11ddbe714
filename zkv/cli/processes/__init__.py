"""The commands that start nodes, coordinators and gateways, and that make their keys.

`node`, `coordinator` and `gateway` each run one process; `process_options` and `config_file` have their shared options.
`up` runs a whole cluster on one machine, and `up_nodes` changes its nodes. `deploy` sets up several hosts.
"""
