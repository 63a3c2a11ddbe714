"""The HTTP routes of the course "Datos y particionamiento", so that its exercises run on a real cluster.

The course gives each node a port of its own, and the gateway answers on that port in the node's place. Begin with
`service`, which lists the routes and opens the ports. `nodes` has the routes for keys, and `members` those that add and
remove nodes. `ring` translates between the course's ports and the shard map.
"""
