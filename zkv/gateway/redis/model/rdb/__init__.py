"""RDB, the format of the snapshots of Redis and Valkey and of the payloads of DUMP."""
