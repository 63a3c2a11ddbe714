"""Typed collections, whose documents are pydantic models, dataclasses or Structs.

`shapes` reads the annotations of a model. By them, `values` and `loading` convert values, `queries` filters and
updates, and `mapping` whole documents. `methods` has the operations, which `blocking` and `aio` run.
"""
