"""Django's tasks framework: `django.tasks` from Django 6 on, and the package django-tasks before that."""

try:
    import django

    if django.VERSION >= (6,):
        from django.tasks import signals, task_backends
        from django.tasks.backends.base import BaseTaskBackend
        from django.tasks.base import Task, TaskContext, TaskError, TaskResult, TaskResultStatus
        from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist
        from django.utils.json import normalize_json
    else:
        from django_tasks import exceptions, signals, task_backends
        from django_tasks.backends.base import BaseTaskBackend
        from django_tasks.base import Task, TaskContext, TaskError, TaskResult, TaskResultStatus
        from django_tasks.exceptions import TaskResultDoesNotExist
        from django_tasks.utils import normalize_json

        # Up to release 0.12, django-tasks has only the second name.
        InvalidTask = getattr(exceptions, "InvalidTask", None) or exceptions.InvalidTaskError
except ModuleNotFoundError as error:
    if error.name not in ("django", "django_tasks"):
        raise
    _ADVICE = "zkv.django needs Django 6, or Django 5.2 with django-tasks: run `pip install Django django-tasks`"
    raise ModuleNotFoundError(_ADVICE, name=error.name) from None

__all__ = [
    "BaseTaskBackend",
    "InvalidTask",
    "Task",
    "TaskContext",
    "TaskError",
    "TaskResult",
    "TaskResultDoesNotExist",
    "TaskResultStatus",
    "normalize_json",
    "signals",
    "task_backends",
]
