"""How gateways appear to clients: as single servers, as Sentinels or as a Redis Cluster."""
