"""A module that connects while it is imported."""

import zkv

client = zkv.connect(timeout_s=1)


def mark(name: str) -> None:
    client.put(f"{name}/done", "1", timeout_s=30)
