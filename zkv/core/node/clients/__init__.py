"""The entrance of a node for requests of clients.

`frames` checks each frame and passes its request groups to the `RequestService`; begin there. `user_access` keeps the
access policy, and decides whether a user may make a request. `connection_owners` knows who the clients are,
`load_meter` counts their requests, and `slowed_users` applies rate limits in the order of `urgency`.
"""
