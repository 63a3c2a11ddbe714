"""Regular expressions in the syntax of PCRE, with a bound on the time that they take. See docs/decisions.md."""

from zkv.documents.regex.pattern import Pattern, compile_pattern

__all__ = ["Pattern", "compile_pattern"]
