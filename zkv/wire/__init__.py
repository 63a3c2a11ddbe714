"""Turns messages into the bytes of ZeroMQ frames and back. The messages themselves are defined in `zkv.core`.

Begin with `codec`, which has one decoder for each kind of socket. `client_frames` checks what a client may send before
it is decoded, and `version_handshake` reads just enough of an incompatible peer's hello to refuse it with a reason.
"""
