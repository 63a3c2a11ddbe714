"""The formats of rows that both nodes and clients must know, with one module for each."""
