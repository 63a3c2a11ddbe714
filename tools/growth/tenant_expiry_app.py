"""The app of `tenant_expiry`. It has a TTL index and no tasks, and finds its cluster by ZKV_ADDRESS."""

import zkv

app = zkv.App("billing", timeout_s=60)
drafts = app.collection("drafts", per_tenant=True, indexes=[zkv.Index("expires", expireAfterSeconds=0)])
