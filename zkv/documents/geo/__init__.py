"""Geometry on the sphere and in the plane: shapes, the operators on them, and the cells of their indexes."""
