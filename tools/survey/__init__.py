"""Times many features of zkv, each beside a peer with the same interface. See `__main__`."""
