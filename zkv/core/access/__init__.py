"""Users, roles and logins: which client may do what with which table.

`rules` defines the access policy and decides by it, and `changes` edits a policy. `scram` checks passwords, and
`logins` keeps the logins in progress. `failed_logins` and `connection_counts` limit what one host can try. Begin with
`rules`.
"""
