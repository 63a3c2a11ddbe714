"""Decides which tenant the running code has, and which collection a join means. See docs/guides/tenants.md."""
