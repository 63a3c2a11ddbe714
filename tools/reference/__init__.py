"""Generates the pages of docs/reference/ from the declarations in the code: `python -m tools.reference`."""
