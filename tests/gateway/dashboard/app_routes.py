"""Calls the console's routes for the queue of an app, by default as the user with the app's name."""

import json
from contextlib import closing
from http.client import HTTPConnection
from typing import Any
from urllib.parse import urlencode

from tests.gateway.http.memory_gateway import basic
from zkv.testing import Cluster


def sender(cluster: Cluster, app: str) -> Any:
    def send(route: str, body: object = None, user: str = app, **query: str | None) -> Any:
        fields = {"source": f"documents.{app}.*", "queue": "tasks:default"} | query
        path = f"/v1/console/{route}?{urlencode({name: one for name, one in fields.items() if one is not None})}"
        with closing(HTTPConnection("127.0.0.1", cluster.gateway().http_port, timeout=60)) as connection:
            method, data = ("POST", json.dumps(body)) if body else ("GET", None)
            connection.request(method, path, data, {"Authorization": basic(user)})
            response = connection.getresponse()
            return {"status": response.status, **json.load(response)}

    return send
