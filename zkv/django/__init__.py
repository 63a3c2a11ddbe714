"""A backend for Django's tasks framework. See docs/guides/tasks.md.

Begin with `backend`, which Django calls. `registry` makes tasks of an app from those of Django, `execution` runs one
job, and `results` has what is stored of it. `framework` imports Django's classes, or those of their backport.
"""

from zkv.django import framework as framework  # first, because it says what to install if Django is missing
from zkv.django.backend import TaskBackend, get_app

__all__ = ["TaskBackend", "get_app"]
