"""Formats durations for people to read."""


def human_duration(seconds: float) -> str:
    """Return the duration in its largest whole unit, such as `3 min`."""
    for unit, length in (("d", 86_400), ("h", 3_600), ("min", 60)):
        if seconds >= length:
            return f"{int(seconds // length)} {unit}"
    return f"{seconds:.0f} s"
