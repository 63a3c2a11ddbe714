"""A Django site with its cache and sessions at REDIS_PORT, and the Celery application that ships its orders."""

import os
from typing import Any

import django
from celery import Celery
from django.conf import settings
from django.core.cache import cache
from django.http import HttpRequest, JsonResponse
from django.urls import path

PORT = os.environ["REDIS_PORT"]

settings.configure(
    ALLOWED_HOSTS=["*"],
    CACHES={
        "default": {
            "BACKEND": "django.core.cache.backends.redis.RedisCache",
            "LOCATION": f"redis://127.0.0.1:{PORT}/2",
        }
    },
    INSTALLED_APPS=["django.contrib.sessions"],
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="test",
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
)
django.setup()

celery = Celery("shop", broker=f"redis://127.0.0.1:{PORT}/0", backend=f"redis://127.0.0.1:{PORT}/1")
# By default, a worker looks only every 100 s for the jobs that another worker has taken and not acknowledged.
RESTORING = {"visibility_timeout": 5, "unacked_restore_interval": 2, "unacked_restore_throttle": 1}
# A worker holds a lock while it looks. By default, the lock stays for 300 s if its gateway is killed meanwhile.
RESTORING["unacked_mutex_expire"] = 5
celery.conf.update(broker_transport_options=RESTORING, task_acks_late=True)


@celery.task(name="ship")
def ship(order: int) -> int:
    """Return the order as shipped."""
    return order


def order(request: HttpRequest, number: int) -> JsonResponse:
    """Add an order to the session, and ship it. Returns all orders of the session."""
    request.session["orders"] = [*request.session.get("orders", []), number]
    job: Any = ship.delay(number)
    return JsonResponse({"orders": request.session["orders"], "job": job.id, "visits": cache.incr("visits")})


urlpatterns = [path("order/<int:number>", order)]
