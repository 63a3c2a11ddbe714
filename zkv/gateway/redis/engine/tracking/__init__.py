"""CLIENT TRACKING: invalidations for the caches of clients, from the changefeeds of the databases."""
