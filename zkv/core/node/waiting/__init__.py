"""Requests that wait at a leader until a row or a range changes. `change_waiters` is the only module."""
