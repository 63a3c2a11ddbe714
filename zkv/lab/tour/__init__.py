"""`zkv tour`: a demonstration of a cluster of real processes, with plots."""
