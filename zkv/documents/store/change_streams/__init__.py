"""Serves MongoDB's change streams from what `changes` has recorded. Begin with `stream`."""
