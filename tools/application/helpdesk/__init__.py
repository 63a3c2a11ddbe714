"""The requests of a helpdesk, on zkv and PostgreSQL: see `python -m tools.application.helpdesk --help`."""
