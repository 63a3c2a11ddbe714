"""The real coordinator in a large cluster of modelled nodes: how long do its turns take?"""
