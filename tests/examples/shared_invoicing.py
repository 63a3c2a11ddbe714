"""The invoicing service before it had tenants: its collections are shared, and each document has the field `org`."""

from hashlib import sha256
from typing import Annotated
from uuid import UUID

from fastapi import Body, FastAPI, Header
from pydantic import BaseModel

import zkv


class Invoice(BaseModel):
    id: UUID
    org: str
    number: int
    customer: str
    cents: int
    is_paid: bool = False


app, api = zkv.App("invoicing"), FastAPI()
users, sent_mails = app.collection("users"), app.collection("sent_mails")
invoices = app.collection("invoices", Invoice, indexes=[zkv.Index([("org", 1), ("number", 1)], unique=True)])


@api.post("/signup")
def sign_up(signup: Annotated[dict, Body()]) -> None:
    key_hash = sha256(signup["api_key"].encode()).hexdigest()
    users.insert_one({"org": signup["tenant"], "email": signup["email"], "key_hash": key_hash})


@api.put("/invoices/{invoice_id}")
def issue_invoice(invoice_id: UUID, draft: Annotated[dict, Body()], x_tenant: Annotated[str, Header()]) -> None:
    def issue(txn: zkv.Transaction) -> None:
        number = invoices.within(txn).count_documents({"org": x_tenant}) + 1
        invoices.within(txn).insert_one(Invoice(id=invoice_id, org=x_tenant, number=number, **draft))
        send_invoice.within(txn).enqueue(x_tenant, number)

    app.transact(issue)


@app.task
def send_invoice(txn: zkv.Transaction, org: str, number: int) -> None:
    sent_mails.within(txn).insert_one({"org": org, "number": number, "text": f"Invoice {number} of {org}: 4.50 EUR"})
