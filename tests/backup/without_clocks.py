"""Takes points as release 0.3.0 has stored them: without the clocks of the shards."""

from unittest.mock import patch

from zkv.core.client.read_views import read_views
from zkv.core.shard.read_views.messages import PinChanges

without_clocks = patch.object(read_views, "PinChangesAndClock", lambda *fields: PinChanges(*fields[:-1]))
