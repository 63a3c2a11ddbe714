"""Finds a single flipped bit by trying each one against a checksum."""

from collections.abc import Callable


def correct_one_bit(data: bytearray, is_sound: Callable[[bytearray], bool]) -> bool:
    """Flip the bit that makes `data` sound. If there is none, leave it unchanged and return False."""
    for at in range(len(data)):
        byte = data[at]
        for bit in range(8):
            data[at] = byte ^ 1 << bit
            if is_sound(data):
                return True
        data[at] = byte
    return False
