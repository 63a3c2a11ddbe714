"""Applies the log of a damaged replica to what it can still read, when no sound copy is left (rule 77)."""
