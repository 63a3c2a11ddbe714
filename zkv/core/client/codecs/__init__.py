"""Codecs convert the values of tables, queues and tasks to bytes and back. Begin with `value_codec`."""
