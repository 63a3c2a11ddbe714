"""The uses of the native client."""
