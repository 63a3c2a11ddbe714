"""Lets sorts, groups and joins continue on disk when they exceed their memory.

`temporary_files` writes values to a temporary file. `sorter` is an external merge sort on top of it, and `table` a
lookup table that uses the sorter for its index. Begin with `sorter`.
"""
