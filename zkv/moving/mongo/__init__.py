"""Imports from MongoDB."""
