"""The pages of a web application: lists, counts and reports of invoices. See `__main__`."""
