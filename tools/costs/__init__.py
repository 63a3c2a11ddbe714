"""Counts the bytecodes that each process runs for a request. See `python -m tools.costs --help`.

The processes run their real code in one thread, with a simulated clock, seeded random numbers and no network. So the
same sources give the same counts, however busy the machine is. The count of a request omits periodic work. The count of
an idle second consists of such work, so a change that only shifts timers can move it by a few percent. The count of a
bulk load includes all work of the following 1.25 s, in which the followers apply its rows.
"""
