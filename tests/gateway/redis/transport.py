"""A transport that keeps what a connection writes."""

import asyncio


class Transport(asyncio.Transport):
    def __init__(self):
        super().__init__()
        self.written = b""
        self.is_closed = asyncio.Event()

    def close(self):
        self.is_closed.set()

    abort = close

    def can_write_eof(self):
        return False

    def write(self, data):
        self.written += data

    def is_closing(self):
        return self.is_closed.is_set()

    def get_write_buffer_size(self):
        return 0

    def pause_reading(self):
        pass

    resume_reading = pause_reading
