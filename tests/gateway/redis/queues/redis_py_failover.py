"""As ioredis_failover.js, with redis-py."""

import select
import sys

import redis
from redis.cluster import ClusterNode

mode, *ports = sys.argv[1:]
if mode == "sentinel":
    client = redis.Sentinel([("127.0.0.1", int(port)) for port in ports]).master_for("mymaster")
else:
    client = redis.RedisCluster(startup_nodes=[ClusterNode("127.0.0.1", int(port)) for port in ports])
number = 0
while True:
    wait_s = 0.0
    try:
        client.incr(f"counter:{number % 20}")
        sys.stdout.write("served\n")
        sys.stdout.flush()
        number += 1
    except redis.RedisError, redis.exceptions.RedisClusterException:
        wait_s = 0.02
    if select.select([sys.stdin], [], [], wait_s)[0]:
        break
