"""Data that each replica derives from its rows, so that it need not scan them: a size sample and an expiry index.

This data is local. It is written in the same batch as the rows, is sent to no peer, and changes the result of no entry.
`layout` defines its keys; begin there. `size_sample` and `expiry_index` keep it up to date at the end of each turn.
"""
