"""What is built on the store: the decisions of work queues, tasks, tenants and cached results.

Each operation is a generator of requests (`zkv.core.client.steps`), which the clients and the simulator run.
`zkv.core.formats` describes the rows, and `zkv.client` has the handles in folders of the same names. `start` is what an
app does before its first request.
"""
