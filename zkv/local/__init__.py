"""A cluster of processes on this machine, for `zkv up` and for test clusters."""
