"""The handles of tables, which add a table's name and a codec to the calls of a client."""
