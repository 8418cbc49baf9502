"""Tell the autoscaling policy how many seconds of work each stage still has to do for queued and running jobs."""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import replace

from deployments.autoscaling.demand import Rates, group, seconds_left
from deployments.autoscaling.live_work import LiveWork
from deployments.config.defaults import SHARED
from deployments.jobs.live import LiveJobs, NewJobs, StartedJob, UnreadLines
from deployments.jobs.work import Task, tasks_from_text
from deployments.scheduling.policy import family_of

# The max number of completed jobs that one query reads. A new dispatcher therefore learns the stages' speeds
# from this many jobs.
MAX_JOBS_PER_QUERY = 200
# A batch of jobs should finish within this fraction of the time to its deadline. The rest covers wrong estimates.
DEADLINE_FRACTION = 0.9
NO_SHARED_APPS: Mapping[str, str] = {}  # the default for `publish`: no stage runs in a shared process


class LiveWorkPublisher:
    """Reads the job table, and writes one record of pending work for each Serve application.

    Every dispatcher has a publisher. All publishers read the same table, so it does not matter which one wrote
    last, or if one stops. `write` stores a record, given the application's name and the record.
    """

    def __init__(self, jobs: LiveJobs, families: Collection[str], write: Callable[[str, LiveWork], None]) -> None:
        self._write = write
        self._jobs = jobs
        self._families = families
        self._rates = Rates()  # the stages' speeds, learnt from completed jobs
        self._learned_at = 0.0  # when the last of those jobs completed

    def publish(self, shared_apps: Mapping[str, str] = NO_SHARED_APPS) -> None:
        """Update the records. This method blocks, so call it in a thread.

        `shared_apps` lists the stages that run in a shared process. It maps FAMILY.STAGE to the name of the Serve
        application of that process.

        An application gets no record until one of its families has completed a job, since the stages' speeds
        are unknown before that. Serve's own autoscaling policy decides meanwhile.
        """
        self._learn()
        work_by_family = self._live_work()
        # Find the families whose stages each application runs. A family's own application has the family's name.
        families_by_application = {family: {family} for family in self._families}
        for stage_id, shared_application in shared_apps.items():
            families_by_application.setdefault(shared_application, set()).add(family_of(stage_id))
        for application, families in families_by_application.items():
            if any(map(self._rates.has_timings, families)):
                # A job group holds jobs that still need the same stages. Its seconds are listed by stage,
                # and are regrouped by deployment here, since deployments are what Serve scales.
                job_groups = [
                    job_group._replace(seconds=_by_deployment(job_group.seconds, family, shared_apps, application))
                    for family in sorted(families)
                    for job_group in work_by_family.get(family, ())
                ]
                self._write(application, tuple(job_groups))

    def _learn(self) -> None:
        """Update the stages' speeds from the jobs that have completed since the last call."""
        for job in self._jobs.completed_since(self._learned_at, limit=MAX_JOBS_PER_QUERY):
            self._rates.learn(tasks_from_text(job.family, job.work), job.receipts)
            self._learned_at = job.at

    def _live_work(self) -> Mapping[str, LiveWork]:
        """Return the pending work by family: of new jobs, of started jobs, and of batch lines that have no job yet."""
        new, started = self._jobs.read()
        unread = self._jobs.unread() if any(job.deadline is not None for job in (*new, *started)) else {}
        horizons: dict[float | None, float] = {deadline: max(DEADLINE_FRACTION * rest.seconds, 0.0) for deadline, rest in unread.items()}
        needs: dict[tuple[str, float | None], list[tuple[float, Mapping[str, float]]]] = defaultdict(list)
        for alike in (*new, *_estimate_unread(new, started, unread)):
            for family, tasks in _by_family(tasks_from_text(alike.family, alike.work)).items():
                needs[family, alike.deadline].append((alike.count, seconds_left(tasks, self._rates)))
        for job in started:
            for family, tasks in _by_family(tasks_from_text(job.family, job.work)).items():
                needs[family, job.deadline].append((1, self._left_of(job, tasks)))
        work: dict[str, LiveWork] = defaultdict(tuple)
        for (family, deadline), jobs in needs.items():
            work[family] += group(jobs, horizon=horizons.get(deadline, 0.0))
        return work

    def _left_of(self, job: StartedJob, tasks: Iterable[Task]) -> dict[str, float]:
        ended = [receipt["step"] for receipt in job.receipts]
        return seconds_left(tasks, self._rates, ended=ended, progress=dict(_progress(job)))


def _by_deployment(
    seconds: Mapping[str, float],
    family: str,
    shared_apps: Mapping[str, str],
    reader: str,
) -> dict[str, float]:
    """Add up the seconds of a family's stages by deployment, for the application `reader`."""
    found = defaultdict[str, float](float)
    for stage, spent in seconds.items():
        host = shared_apps.get(f"{family}.{stage}")
        application = host or family
        name = SHARED if host else stage
        found[name if application == reader else f"{application}.{name}"] += spent
    return dict(found)


def _estimate_unread(new: Iterable[NewJobs], started: Iterable[StartedJob], unread: Mapping[float, UnreadLines]) -> Iterator[NewJobs]:
    """Yield the jobs that the unread lines of each batch will be, if they are like its live ones."""
    live = [*new, *(NewJobs(job.family, job.work, 1, job.deadline) for job in started)]
    counts = Counter[float | None]()
    for alike in live:
        counts[alike.deadline] += alike.count
    for alike in live:
        rest = None if alike.deadline is None else unread.get(alike.deadline)
        if rest is not None and (count := round(rest.lines * alike.count / counts[alike.deadline])):
            yield replace(alike, count=count)


def _by_family(tasks: Iterable[Task]) -> dict[str, list[Task]]:
    """Group the tasks of a job: another family can make its first frame."""
    found: dict[str, list[Task]] = defaultdict(list)
    for task in tasks:
        found[task.family].append(task)
    return found


def _progress(job: StartedJob) -> Iterator[tuple[str, float]]:
    if total := job.progress.get("total"):
        yield job.progress["step"], job.progress["done"] / total
