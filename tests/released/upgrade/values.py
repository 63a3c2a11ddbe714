"""Programs of both releases share rows, jobs and cached results, of which some need notes."""

from functools import partial
from subprocess import PIPE, Popen

from tests.cluster.released_cluster import LAST_VERSION, ROOT
from tests.cluster.waits import wait_until
from tests.released.upgrade.scene import Scene, Subject

PROGRAM = "from tests.released.upgrade.values_app import main; main()"
OFFSET, ZONE = "UTC+01:00", "Europe/Madrid"


def evaluated(program: Popen[str], expression: str) -> str:
    program.stdin.write(expression + "\n")
    return program.stdout.readline().strip()


class NotedValues(Subject):
    """Both programs run from before the upgrade until after its finish. The old one never misreads a new form."""

    def __init__(self, scene: Scene) -> None:
        start = partial(scene.start, stdin=PIPE, stdout=PIPE, bufsize=1)
        self._old, self._new = (partial(evaluated, start(code, "-c", PROGRAM)) for code in (scene.cluster.code, ROOT))
        assert self._old("zkv.__version__") == LAST_VERSION

    def exercise(self, stage: int) -> None:
        if stage == 2:
            wait_until(
                lambda: self._new("times.put('values', EVE) and times.get('values').tzinfo") == ZONE, "it is known"
            )
        self._share_results(stage)
        self._new(f"put_at_first_call('values{stage}'), patches.put(Patch(name='Ada'))")
        self._new(f"describe.using(id='zone{stage}').enqueue(EVE), give.using(id='{stage}').enqueue()")
        (self._use_new_forms if stage == 2 else self._use_old_forms)(stage)
        self._keep_ids(stage)

    def _keep_ids(self, stage: int) -> None:
        """A tenant's job has one id in each worker that runs it, and both releases find it by the chosen one."""
        old, new = (lambda text, of=of: of(f"in_tenant({text!r})") for of in (self._old, self._new))
        if stage < 2:
            self._waiting_id = new("charge.using(id='waits', delay_s=3_600).enqueue().id")
        job_id = new(f"charge.using(id='{stage}').enqueue().id")
        assert (len(job_id), new(f"charge.job('{stage}').id")) == (48 if stage == 2 else 32, job_id)
        assert old(f"charge.using(id='{stage}').enqueue().is_new") == "False"
        old("run_jobs(app, raises=False)")
        if stage == 2:
            assert "need a newer zkv" in old("charge.job('2').status().error")
            new("charge.job('2').run_now(), charge.job('waits').run_now(), run_jobs(app)")
            assert new("charge.job('waits').result(timeout_s=0)") == self._waiting_id
        assert old(f"charge.job('{stage}').result(timeout_s=0)") == job_id

    def _share_results(self, stage: int) -> None:
        old, new = self._old, self._new
        assert old(f"opening({stage})[1]") == new(f"opening({stage})[1]") == LAST_VERSION
        for caller, other in (old, new), (new, old), (new, new):
            for amount in "'1.5'", "'1.50'", "'19.99'":
                assert (earlier := caller(f"quote(Decimal({amount}))")) == caller(f"quote(Decimal({amount}))")
                assert other(f"quote.invalidate(Decimal({amount}))") == "None"
                assert caller(f"quote(Decimal({amount}))") != earlier
        assert old(f"opening.invalidate({stage})") == "None"
        assert new(f"opening({stage})[0].tzinfo") == (ZONE if stage == 2 else OFFSET)
        assert old(f"opening({stage})[1]") == LAST_VERSION

    def _use_old_forms(self, stage: int) -> None:
        old, new = self._old, self._new
        assert "zkv upgrade finish" in new("describe.enqueue(EVE, ID)")
        assert (old(f"times.get('values{stage}').tzinfo"), old("fields_of_next_patch()")) == (
            OFFSET,
            "['name', 'phone']",
        )
        assert (new if stage else old)("run_jobs(app)") == "2"
        assert old(f"describe.job('zone{stage}').result(), str(give.job('{stage}').result().tzinfo)") == str(
            (f"{OFFSET} NoneType", OFFSET)
        )

    def _use_new_forms(self, stage: int) -> None:
        old, new = self._old, self._new
        for refused in f"times.get('values{stage}')", "fields_of_next_patch()":
            assert old(refused).startswith("CodecError")
        assert (new(f"times.get('values{stage}').tzinfo"), new("fields_of_next_patch()")) == (ZONE, "['name']")
        new("describe.using(id='typed').enqueue(EVE, ID)")
        old("run_jobs(app, raises=False)")
        for job in "typed", f"zone{stage}":
            assert "need a newer zkv" in old(f"describe.job('{job}').status().error")
        new("[job.run_now() for job in (describe.job('typed'), describe.job('zone2'))], give.using(id='new').enqueue()")
        assert new("run_jobs(app)") == "3"
        assert new("describe.job('typed').result(), describe.job('zone2').result()") == str(
            (f"{ZONE} UUID", f"{ZONE} NoneType")
        )
        assert new("give.job('new').result().tzinfo") == ZONE
        assert old("give.job('new').result()").startswith("CodecError")
