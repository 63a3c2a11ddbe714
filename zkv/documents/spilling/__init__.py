"""Temporary files for sorts, groups and joins that exceed their memory."""
