"""The tenants of an app as its code uses them. See docs/guides/tenants.md."""
