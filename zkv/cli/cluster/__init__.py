"""The commands that show or change a running cluster. Begin with `status.py`, whose report the others also use."""
