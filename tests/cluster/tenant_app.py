"""An app with tenants for programs and workers of two releases. As a program, it signs up the named tenant."""

import sys

import zkv

app = zkv.App("desk", timeout_s=30)
tickets = app.collection("tickets", per_tenant=True, indexes=[zkv.Index("number", unique=True)])


@app.task(name="answer", per_tenant=True)
def answer(txn: zkv.Transaction, number: int) -> None:
    tickets.within(txn).update_one({"number": number}, {"$push": {"releases": zkv.__version__}})


if __name__ == "__main__":
    assert app.tenants.create(sys.argv[1])
    with app.tenant(sys.argv[1]):
        tickets.insert_one({"number": 1, "releases": [zkv.__version__]})
        answer.enqueue(1)
