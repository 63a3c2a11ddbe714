"""Programs of typed collections."""
