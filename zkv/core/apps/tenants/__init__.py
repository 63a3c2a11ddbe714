"""Finds, creates, lists and drops the tenants of an app. `zkv.core.formats.tenants` describes their keys."""
