"""Describes what a write records for change streams, and reads it back from the changefeed.

Begin with `records`. The folder `change_streams` turns these rows into MongoDB's events.
"""
