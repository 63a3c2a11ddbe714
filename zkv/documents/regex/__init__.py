"""Regular expressions in the syntax of PCRE, with a bound on their time. See docs/internals/decisions.md."""

from zkv.documents.regex.pattern import Pattern, compile_pattern

__all__ = ["Pattern", "compile_pattern"]
