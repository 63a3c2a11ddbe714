"""An app with tenants for programs and workers of two releases. As a program, it signs up the named tenant."""

import sys

import zkv

app = zkv.App("desk", timeout_s=60)
indexes = [zkv.Index("number", unique=True), zkv.Index([("subject", "text")])]
tickets = app.collection("tickets", per_tenant=True, indexes=indexes)


@app.task(name="answer", per_tenant=True)
def answer(txn: zkv.Transaction, number: int) -> None:
    change = {"$set": {"subject": "shipping, answered"}, "$push": {"releases": zkv.__version__}}
    tickets.within(txn).update_one({"number": number}, change)


if __name__ == "__main__":
    assert app.tenants.create(sys.argv[1])
    with app.tenant(sys.argv[1]):
        tickets.insert_one({"number": 1, "subject": "shipping", "releases": [zkv.__version__]})
        answer.enqueue(1)
