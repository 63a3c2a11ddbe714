"""The `bit` table: operations on signed integers of 32 bits."""

from functools import reduce
from operator import and_, or_, xor


class BitLibrary:
    """The functions of LuaBitOp."""

    @staticmethod
    def tobit(number: float) -> int:
        """The number as a signed integer of 32 bits."""
        return (round(float(number)) + 2**31) % 2**32 - 2**31

    def band(self, *numbers: float) -> int:
        """The bits that all numbers have."""
        return self.tobit(reduce(and_, map(self.tobit, numbers)))

    def bor(self, *numbers: float) -> int:
        """The bits that any number has."""
        return self.tobit(reduce(or_, map(self.tobit, numbers)))

    def bxor(self, *numbers: float) -> int:
        """The bits that an odd number of the numbers has."""
        return self.tobit(reduce(xor, map(self.tobit, numbers)))

    def bnot(self, number: float) -> int:
        """The inverted bits."""
        return self.tobit(~self.tobit(number))

    def lshift(self, number: float, by: float) -> int:
        """Shift to the left."""
        return self.tobit(self.tobit(number) << self.tobit(by) % 32)

    def rshift(self, number: float, by: float) -> int:
        """Shift to the right, and fill with zeros."""
        return self.tobit(self.tobit(number) % 2**32 >> self.tobit(by) % 32)

    def arshift(self, number: float, by: float) -> int:
        """Shift to the right, and fill with the sign."""
        return self.tobit(self.tobit(number) >> self.tobit(by) % 32)

    def rol(self, number: float, by: float) -> int:
        """Rotate to the left."""
        return self.tobit((self.tobit(number) % 2**32) * (2**32 + 1) >> 32 - self.tobit(by) % 32)

    def ror(self, number: float, by: float) -> int:
        """Rotate to the right."""
        return self.rol(number, -self.tobit(by))

    def bswap(self, number: float) -> int:
        """The bytes in the opposite order."""
        return self.tobit(int.from_bytes((self.tobit(number) % 2**32).to_bytes(4, "little"), "big"))

    def tohex(self, number: float, digits: float = 8) -> bytes:
        """The last digits of the number in base 16; a negative count: in capital letters."""
        text = b"%08x" % (self.tobit(number) % 2**32)
        shown = text[-min(abs(int(digits)), 8) :] if digits else b""
        return shown.upper() if digits < 0 else shown
