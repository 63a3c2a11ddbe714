"""Regular expressions in the syntax of PCRE, with a bound on their time. See docs/internals/decisions.md.

`parser` builds a tree of `nodes`, and `backtracking_cost` estimates how long backtracking can take on it. `pattern`
uses Python's `re` for texts that are short enough, and the linear-time `automaton` for longer ones. Begin with
`pattern`.
"""

from zkv.documents.regex.pattern import Pattern, compile_pattern

__all__ = ["Pattern", "compile_pattern"]
