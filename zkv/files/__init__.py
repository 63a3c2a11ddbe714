"""Files of rows and documents (tsv, csv, JSON), and how their rows are written to a table."""
