"""The client's side of access control.

`login` logs a client in, and adds its token to each message. `requests` builds the admin requests that change users,
roles and grants. The rules that the cluster enforces are in `zkv.core.access`.
"""
