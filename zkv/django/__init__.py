"""A backend for Django's tasks framework, and in `tenants` a middleware. See docs/guides/tasks.md and tenants.md.

Begin with `backend`, which Django calls. `registry` makes tasks of an app from those of Django, `execution` runs one
job, and `results` has what is stored of it. `framework` imports Django's classes, or those of their backport.
"""

from zkv.django import framework as framework  # first, because it says what to install if Django is missing
from zkv.django.backend import TaskBackend, get_app
from zkv.django.tenants import tenant_middleware

__all__ = ["TaskBackend", "get_app", "tenant_middleware"]
