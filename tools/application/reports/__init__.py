"""Reports in SQL over the invoices of many tenants. See `__main__`."""
