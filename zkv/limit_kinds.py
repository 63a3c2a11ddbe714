"""The ways in which clients share a limit. Each limit that is not a time is declared with one of them as its type.

The reference shows the first text beside each limit, and explains it with the second. See `zkv.core.shares`.
"""

from typing import Annotated

Single = Annotated[int, "no", "It bounds one request, item or client, or work of the cluster itself."]
Administered = Annotated[int, "administered", "Only administrators of the cluster, a table or a database use it."]
Halved = Annotated[int, "half", "One holder gets at most half of what the others leave."]
ThreeQuarters = Annotated[int, "three quarters", "One holder gets at most three quarters of what the others leave."]
Overflowing = Annotated[int, "overflow", "One client can fill it. Those that hold little then get 50 % more room."]
Capped = Annotated[int, "capped", "A lower limit holds for each client, user or host."]
Evicting = Annotated[int, "evicting", "It refuses no newcomer, because the oldest or largest items make room."]
SmallPass = Annotated[int, "small pass", "One client can fill it, but it refuses only large requests."]
