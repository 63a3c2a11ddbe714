"""`zkv shell`, which runs the other commands on one connection.

Begin with `shell`, which has the loop. `shell_prompt` adds history and completion on a terminal.
"""
