"""Computes what an update makes of a document. The store writes the result.

Begin with `update`, which compiles operators, a replacement or a pipeline. Each operator in `operators/` becomes a
`Modifier` for one path. `array_filters` resolves `$` and `$[]` in the paths, and `tree` applies all modifiers in one
pass. The original document is never changed.
"""

from zkv.documents.updates.update import Update, compile_update

__all__ = ["Update", "compile_update"]
