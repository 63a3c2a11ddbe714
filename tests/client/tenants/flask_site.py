"""A site on Flask. Each answer has the names of the tenants whose documents its code has read."""

from flask import Flask, request, stream_with_context

import zkv

app = zkv.App("billing", timeout_s=30)
names = app.collection("names", per_tenant=True)
site = Flask(__name__)
site.wsgi_app = zkv.WSGITenants(site.wsgi_app, of=app, find=lambda environ: environ.get("HTTP_BY_CLASS"))
site.register_error_handler(zkv.InvalidRequest, lambda error: (str(error), 400))


@app.memoize(ttl_s=600, per_tenant=True)
def cached() -> str:
    return seen()


def seen() -> str:
    return names.find_one({"_id": 1})["name"]


@site.post("/plain")
def plain():
    return seen() + cached()


@site.post("/failing")
def failing():
    raise zkv.InvalidRequest(f"failed in {seen()}")


@site.post("/cursor")
def cursor():
    return stream_with_context(one["name"] * 2 for one in names.find())


@site.post("/own-stream")
def own_stream():
    @stream_with_context
    def rows():
        with app.tenant(request.args["name"]):
            yield seen()
            yield seen()

    return rows()


@site.post("/stream")
def stream():
    @stream_with_context
    def rows():
        try:
            yield seen() * 2
        except zkv.InvalidRequest as error:
            yield str(error)

    return rows()
