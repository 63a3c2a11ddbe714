"""Who causes the load of a node or gateway. Begin with `owner`."""
