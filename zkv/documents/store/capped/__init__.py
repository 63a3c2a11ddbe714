"""Capped collections: their options, the order of their documents, and tailable cursors."""
