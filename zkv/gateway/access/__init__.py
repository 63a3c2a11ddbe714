"""Decides which clients a gateway serves, for all protocols: TLS, logins and rights.

Begin with `access`, which follows the cluster's users and roles and decides each right. `logins` checks passwords and
limits failed logins. `caller` combines a login with a command for the check of its rights. `certificate` and
`tls_connections` provide TLS. `user_changes` helps the commands that change users.
"""
