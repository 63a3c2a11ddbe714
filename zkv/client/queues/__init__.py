"""The handles of work queues and of their jobs. The rules are in `zkv.core.apps.queues`."""
