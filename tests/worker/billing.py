"""An app with tenants that the workers of the tests run."""

import zkv

app = zkv.App("billing", timeout_s=30)
notes = app.collection("notes", per_tenant=True)


@app.task(per_tenant=True)
def note(text: str) -> int:
    notes.insert_one({"text": text})
    return notes.count_documents({})


@app.task(per_tenant=True, concurrency=1)
async def whose() -> str | None:
    return zkv.current_job().tenant
