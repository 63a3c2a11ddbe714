"""Defines views in the catalogue, and follows a view to its collection. `operations.view_reads` reads them."""
