"""The simulated time, network and storage, which take the place of the operating system.

Begin with `world.py`: its event queue advances the time, and it provides the seeded random generators. `network.py`
carries frames between processes. `disk.py` holds files in memory for the real log, and `storage.py` adds the duration
of flushes and the effects of a crash.

A frame waits for the earlier frames of its connection, and the connections of a host share its rate. Connecting takes
no time.
"""
