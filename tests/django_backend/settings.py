"""The settings of the project."""

import os

import django

FRAMEWORK = "django.tasks" if django.VERSION >= (6,) else "django_tasks"
BACKEND = "zkv.django.TaskBackend"
INSTALLED_APPS = ["tests.django_backend"]
TIME_ZONE = "Asia/Tokyo"
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": os.environ["SITE_DATABASE"]}}
TASKS = {
    "default": {"BACKEND": BACKEND, "QUEUES": ["mail", "default"], "OPTIONS": {"app": "site"}},
    "retrying": {"BACKEND": BACKEND, "OPTIONS": {"app": "retrying", "max_attempts": 3, "backoff_s": 0}},
    "dummy": {"BACKEND": f"{FRAMEWORK}.backends.dummy.DummyBackend"},
}
