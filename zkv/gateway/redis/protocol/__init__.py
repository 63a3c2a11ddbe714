"""The Redis wire protocol, without any knowledge of keys or of the cluster.

Begin with `parser`, which turns bytes into commands, and `replies`, which turns results into bytes. `numbers` and
`patterns` read arguments as Redis does. All layers use the sizes in `limits`, and divide long work with `time_slices`.
"""
