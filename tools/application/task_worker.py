"""The module that `zkv worker` runs for the driver `tasks`."""

import os

import zkv
from tools.application.jobs import ADDRESS_VARIABLE, NAME_VARIABLE, run_job

app = zkv.AsyncApp(os.environ[NAME_VARIABLE], os.environ[ADDRESS_VARIABLE])
task = app.task(run_job)
