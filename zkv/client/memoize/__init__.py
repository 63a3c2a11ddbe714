"""Memoized functions, whose rules are in `zkv.core.apps.memoize`.

Begin with `memoized`. `keys` makes the key of a call from the function's name (`names`) and its `arguments`.
`enclosing` connects calls that run inside each other.
"""
