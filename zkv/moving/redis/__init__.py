"""Imports from Redis, Valkey and RDB files, and the export to such a file."""
