"""The program of each process that `Bench.process` starts."""

from tools.harness.bench import Bench
from tools.harness.remote import serve

with Bench.of_process() as bench:
    serve(bench)
