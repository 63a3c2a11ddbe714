"""Geospatial queries and the cells of their indexes, on the sphere and in the plane.

`shapes` reads GeoJSON into parts: the points, lines and polygons of `sphere`. `regions` implements `$geoWithin` and
`$geoIntersects`, and `near` implements `$near`. For an index, `boxes` puts rectangles around a part, and `cells` covers
them with the squares of a quadtree. `shape_limits` refuses shapes that would take too long. Begin with `regions`.
"""
