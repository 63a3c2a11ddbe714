"""Measures the queries of a Django site on zkv and on mongod. This package is also the Django app of that site."""
