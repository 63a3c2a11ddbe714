"""Benchmarks of growth, one module each: `python -m tools.growth.NAME`."""
