"""The benchmark of scaling. Begin with `__main__`: `slowed` has the method, and `measurement` the rounds."""
