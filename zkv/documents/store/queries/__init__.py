"""Answers the queries of callers, with the runs of `reading`.

`form_matches` begins a run in the caller's form, for which it can build a guard index. `cursors` and `pipeline_cursor`
form the batches of a reply, `paging` reads one page, and `id_cursor` is the shortcut for a query by `_id`.
"""
