"""The request by which a client waits until a row or a range changes. `zkv.core.node.waiting` serves it."""
