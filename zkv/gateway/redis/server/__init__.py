"""The connections of Redis clients, and the service that builds the gateway from its parts.

Begin with `connection`, which parses the commands of one client, and `command_queue`, which gives them to the shortcut
or to the session and writes their replies in order. `sessions` has the state of a connection and the commands that use
it. `topology` lets gateways appear as Sentinels or as a Redis Cluster. `service` connects all layers and starts the
background tasks.
"""
