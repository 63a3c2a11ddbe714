"""The cells by which an index finds shapes: a square of coordinates, divided into quarters again and again.

Stored entries have these cells, so their computation must never change. It uses only the basic operations on floats,
which all machines round alike.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

from zkv.documents.geo.boxes import Box
from zkv.documents.geo.points import Point
from zkv.documents.meter import tick

LEVELS: Final = 32  # on the sphere, the smallest cells have 1 cm
NAME_BYTES: Final = 19
POINTS: Final = b"p"  # the tree of cells with points, which all have the last level
SHAPES: Final = b"s"  # the tree of cells around lines and polygons, of any level
_ROUNDING: Final = 1e-14  # of a coordinate, relative to the bounds


class Cell(NamedTuple):
    """One square of the quadtree. Level `level` has 2 ** `level` columns and rows, and this is column `x`, row `y`."""

    tree: bytes
    level: int
    x: int
    y: int

    @property
    def name(self) -> bytes:
        """The bytes that stand for this cell in an index entry. Cells within it sort between this and `last_name`."""
        return b"%b%016x%02x" % (self.tree, self._number << self._free_bits, self.level)

    @property
    def last_name(self) -> bytes:
        """A name after those of all cells within this one, and before all others."""
        return b"%b%016xff" % (self.tree, (self._number + 1 << self._free_bits) - 1)

    @property
    def parent(self) -> "Cell":
        """The cell of the next coarser level that contains this cell."""
        return Cell(self.tree, self.level - 1, self.x >> 1, self.y >> 1)

    @property
    def quarters(self) -> "list[Cell]":
        """The four cells of the next finer level into which this cell divides."""
        return [Cell(self.tree, self.level + 1, 2 * self.x + x, 2 * self.y + y) for x in (0, 1) for y in (0, 1)]

    @property
    def _number(self) -> int:
        """The position on the Z-order curve: the bits of column and row, interleaved."""
        return int(f"{self.x:b}", 4) << 1 | int(f"{self.y:b}", 4)

    @property
    def _free_bits(self) -> int:
        return 2 * (LEVELS - self.level)


def cell_named(name: bytes) -> Cell:
    """Return the cell with this `name`."""
    level, bits = int(name[17:], 16), f"{int(name[1:17], 16):064b}"
    return Cell(name[:1], level, int(bits[::2], 2) >> LEVELS - level, int(bits[1::2], 2) >> LEVELS - level)


class Grid(NamedTuple):
    """Maps coordinates from `low` to `high` on both axes to the cells of a quadtree. Points get the level `levels`."""

    low: float = -180.0
    high: float = 180.0
    levels: int = LEVELS

    def cell_of(self, point: Point) -> Cell:
        """Return the cell of the finest level that contains the point. A point outside the grid gets a border cell."""
        return Cell(POINTS, self.levels, self._column(point[0]), self._column(point[1]))

    def cover(self, tree: bytes, box: Box, across: int) -> list[Cell]:
        """Return the smallest cells of one level that cover the box with at most `across` columns and rows."""
        west, south, east, north = map(self._column, box)
        level = self.levels
        while max(east - west, north - south) >= across:
            west, south, east, north, level = west >> 1, south >> 1, east >> 1, north >> 1, level - 1
        return [Cell(tree, level, x, y) for x in range(west, east + 1) for y in range(south, north + 1)]

    def box_of(self, cell: Cell) -> Box:
        """Return a box with all coordinates that belong to the cell."""
        side = (self.high - self.low) / (1 << cell.level)
        margin = max(abs(self.low), abs(self.high)) * _ROUNDING
        west, south = self.low + cell.x * side, self.low + cell.y * side
        return Box(west - margin, south - margin, west + side + margin, south + side + margin)

    def _column(self, value: float) -> int:
        share = (min(max(value, self.low), self.high) - self.low) / (self.high - self.low)
        return min(int(share * (1 << self.levels)), (1 << self.levels) - 1)


def at_most(cells: Iterable[Cell], most: int) -> set[Cell]:
    """Return at most `most` cells that cover the given ones, by replacing the smallest cells with their parents."""
    found = set(cells)
    while len(found) > most:
        level = max(cell.level for cell in found)
        found = {cell.parent if cell.level == level else cell for cell in found}
        tick()
    return found
