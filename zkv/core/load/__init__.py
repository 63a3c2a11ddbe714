"""Who causes the load of a node or gateway, and how fast a user may go.

`owner` describes a client, `ledger` counts by owner in bounded memory, and `pace` applies the rate limit of a user.
"""
