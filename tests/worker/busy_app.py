"""An app with all that operators can see: dead letters, a worker, a running job and a schedule."""

import zkv
from zkv.client.queues.blocking import surroundings
from zkv.client.runners import run
from zkv.core.apps.queues.dispatcher import Dispatcher
from zkv.core.apps.tasks.source import task_sources
from zkv.testing import run_jobs


def fill_app(app: zkv.App, task: str, errors: list[str]) -> list[str]:
    """Return the ids of the dead letters, one for each error. The worker is web1:42, and never ends its job."""

    @app.task(name=task, max_attempts=1)
    def fail(error: str) -> None:
        raise ValueError(error)

    @app.task(cron="0 3 29 2 *", timezone="Europe/Madrid")
    def purge() -> None: ...

    ids = [fail.enqueue(error).id for error in errors]
    run_jobs(app, raises=False)
    purge.enqueue()
    known = [one.options for one in app._tasks.by_name.values()]
    sources = task_sources(app.name, known, ["default"], surroundings(), host="web1", pid=42, slots=8, lease_s=600)
    worker = Dispatcher(sources)
    while not run(app.client.ask, worker.exchange(1))[0]:
        assert worker.has_work(1)
    return ids
