"""Publish the seconds of work that queued and running jobs still need of each stage, for the autoscaling policy."""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import replace

from deployments.autoscaling.demand import Rates, group, seconds_left
from deployments.autoscaling.live_work import LiveWork
from deployments.config.defaults import SHARED
from deployments.jobs.live import LiveJobs, NewJobs, StartedJob, UnreadLines
from deployments.jobs.work import Task, from_text
from deployments.scheduling.policy import family_of

MAX_JOBS_PER_QUERY = 200  # max completed jobs read in one query; a new dispatcher learns the stages' speeds from this many
DEADLINE_FRACTION = 0.9  # aim to finish a batch within this fraction of the time to its deadline; the rest covers wrong estimates
NO_HOSTS: Mapping[str, str] = {}  # the default of `hosts`: no stage runs in a shared process


class LiveWorkPublisher:
    """Reads the job table, and writes one record of pending work for each Serve application.

    Every dispatcher has a publisher. All read the same table, so it does not matter which of them wrote last, or if one stops.
    """

    def __init__(self, jobs: LiveJobs, families: Collection[str], write: Callable[[str, LiveWork], None]) -> None:
        self._write = write
        self._jobs = jobs
        self._families = families
        self._rates = Rates()
        self._learned_at = 0.0  # completion time of the last job that `_rates` includes

    def publish(self, hosts: Mapping[str, str] = NO_HOSTS) -> None:
        """Update the records. Blocks: call it in a thread.

        `hosts` maps each stage (FAMILY.STAGE) that runs in a shared process to that process's application.
        A family without a completed job gets no record, since the speed of its stages is unknown. Serve's own
        policy decides then.
        """
        self._learn()
        work = self._live_work()
        # The families whose stages each application runs. A family's own application has the family's name.
        served = {family: {family} for family in self._families}
        for stage_id, host in hosts.items():
            served.setdefault(host, set()).add(family_of(stage_id))
        for application, families in served.items():
            if any(map(self._rates.has_timings, families)):
                groups = [
                    each._replace(seconds=_by_deployment(each.seconds, family, hosts, application))
                    for family in sorted(families)
                    for each in work.get(family, ())
                ]
                self._write(application, tuple(groups))

    def _learn(self) -> None:
        """Update the stages' speeds from the jobs that have completed since the last call."""
        for job in self._jobs.completed_since(self._learned_at, limit=MAX_JOBS_PER_QUERY):
            self._rates.learn(from_text(job.family, job.work), job.receipts)
            self._learned_at = job.at

    def _live_work(self) -> Mapping[str, LiveWork]:
        """Return the pending work by family: of new jobs, of started jobs, and of batch lines that have no job yet."""
        new, started = self._jobs.read()
        unread = self._jobs.unread() if any(job.deadline is not None for job in (*new, *started)) else {}
        horizons: dict[float | None, float] = {deadline: max(DEADLINE_FRACTION * rest.seconds, 0.0) for deadline, rest in unread.items()}
        needs: dict[tuple[str, float | None], list[tuple[float, Mapping[str, float]]]] = defaultdict(list)
        for alike in (*new, *_estimate_unread(new, started, unread)):
            for family, tasks in _by_family(from_text(alike.family, alike.work)).items():
                needs[family, alike.deadline].append((alike.count, seconds_left(tasks, self._rates)))
        for job in started:
            for family, tasks in _by_family(from_text(job.family, job.work)).items():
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
    hosts: Mapping[str, str],
    reader: str,
) -> dict[str, float]:
    """Add up the seconds of a family's stages by deployment, for the application `reader`."""
    found = defaultdict[str, float](float)
    for stage, spent in seconds.items():
        host = hosts.get(f"{family}.{stage}")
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
