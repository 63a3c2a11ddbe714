"""The crossed load: several uses share tables and keys, and events are aimed at them (`zkv sim --crossed`)."""
