"""An app without tasks, whose code shows no TTL index."""

import zkv

app = zkv.App("sessions", timeout_s=30)
shared = app.collection("shared")
