"""The job of `rolling_upgrade`. Workers of the last release import this module too."""

import zkv


def count(job: zkv.Job[int], client: zkv.Client) -> None:
    """Count the job under its number, and under the release that runs it."""

    def write(txn: zkv.Transaction) -> None:
        txn.increment(f"job/{job.value}")
        txn.increment(f"release/{zkv.__version__}")
        job.ack(txn)

    client.transact(write)
