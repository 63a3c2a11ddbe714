"""A site on Django, for WSGI and ASGI. Each answer has the names of the tenants whose documents its code has read."""

from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse, StreamingHttpResponse
from django.urls import path
from django.utils.deprecation import MiddlewareMixin

import zkv
from zkv.django import tenant_middleware

app = zkv.App("billing", timeout_s=30)
names = app.collection("names", per_tenant=True)
in_tenant = tenant_middleware(of=app, find=lambda request: request.headers.get("by-class"))


def seen() -> str:
    return names.find_one({"_id": 1})["name"]


class Refusals(MiddlewareMixin):
    def process_exception(self, request, error):
        return HttpResponse(str(error), status=400)


async def awaited(request):
    return HttpResponse(app.current_tenant() * 2)


async def async_stream(request):
    async def rows():
        for _ in range(2):
            yield app.current_tenant()

    return StreamingHttpResponse(rows())


def own_stream(request):
    def rows():
        with app.tenant(request.GET["name"]):
            yield seen()
            yield seen()

    return StreamingHttpResponse(rows())


urlpatterns = [
    path("plain", lambda _: HttpResponse(seen() * 2)),
    path("async", awaited),
    path("stream", lambda _: StreamingHttpResponse(seen() for _ in range(2))),
    path("async-stream", async_stream),
    path("own-stream", own_stream),
]
settings.configure(
    ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], MIDDLEWARE=[f"{__name__}.in_tenant", f"{__name__}.Refusals"]
)
wsgi, asgi = get_wsgi_application(), get_asgi_application()
