"""Wait until a RayService serves the applied manifests, or has failed, for `aiprod k8s apply --wait`."""

from collections import Counter
from collections.abc import Collection
from dataclasses import replace
from time import monotonic, sleep

from aiprod.cli.exits import err
from aiprod.kubernetes.cluster.api_server import ApiServer, KubernetesError, UnavailableError
from aiprod.kubernetes.cluster.companions import read_companions
from aiprod.kubernetes.cluster.service import Service, find_service, read_service, read_warnings
from aiprod.kubernetes.cluster.verdict import Verdict, judge

POLL_SECONDS = 2.0  # the interval at which KubeRay itself reconciles
# An outcome ("serves" or "fails") counts only when this many polls in a row have seen it. The reason is that KubeRay reads the
# applications' states before it sends the new Serve config. So its first status after a change still describes the old config,
# and cannot be told from a current status.
POLLS_TO_CONFIRM = 6
# A problem is printed only after it has lasted this many polls. A normal start has short-lived problems too, such as a volume
# claim that is not bound yet.
POLLS_TO_REPORT = 15


class Rollout:
    """Follows the change of one RayService, and of the Kubernetes `jobs` that are applied with it.

    Create it before applying, so that it can ignore the statuses and warnings from before this change.
    """

    def __init__(self, server: ApiServer, *, namespace: str, name: str, jobs: Collection[str] = ()) -> None:
        self._server = server
        self._namespace = namespace
        self._name = name
        self._jobs = {f"job/{job}" for job in jobs}
        self._before = find_service(server, namespace=namespace, name=name)  # the RayService before this change
        self._old_warnings = set(read_warnings(server, self._before) if self._before else ())
        self._printed: set[str] = set()  # the lines that have been printed; none is printed twice
        self._polls_by_problem = Counter[str]()  # for each current problem, the number of consecutive polls that have seen it

    def wait(self, applied: Service, *, seconds: float) -> Service:
        """Print the progress, and return the service once it serves the `applied` version.

        Raises KubernetesError if the rollout fails, or takes longer than `seconds`.
        """
        deadline = monotonic() + seconds
        last_outcome = None
        equal_polls = 0  # how many polls in a row have seen `last_outcome`
        while True:
            service, verdict = self._poll(applied)  # the verdict's outcome is "serves", "fails" or "waits"
            # Give up at the deadline, unless a "serves" or "fails" is being confirmed. That takes at most POLLS_TO_CONFIRM more polls.
            has_changed = last_outcome not in (None, verdict.outcome)
            if monotonic() >= deadline and (verdict.outcome == "waits" or has_changed):
                state = "; ".join([verdict.reason, *verdict.problems])
                way_out = "KubeRay goes on: see `aiprod k8s status`, or apply again with a longer --timeout"
                raise KubernetesError(f"gave up waiting for RayService {self._name} after {seconds:g} s: {state}; {way_out}")
            equal_polls = equal_polls + 1 if verdict.outcome == last_outcome else 1
            last_outcome = verdict.outcome
            self._report(verdict)
            if verdict.outcome == "fails" and equal_polls >= POLLS_TO_CONFIRM:
                raise KubernetesError(f"RayService {self._name} will not serve this: {verdict.reason}")
            if verdict.outcome == "serves" and equal_polls >= POLLS_TO_CONFIRM:
                for problem in verdict.problems:
                    self._say(f"warning: {problem}")
                return service
            sleep(POLL_SECONDS)

    def _poll(self, applied: Service) -> tuple[Service, Verdict]:
        try:
            service = read_service(self._server, namespace=self._namespace, name=self._name)
            companions = read_companions(self._server, namespace=self._namespace, download=service.download)
            warnings = read_warnings(self._server, service, *companions.problems)
        except UnavailableError as error:
            return applied, Verdict("waits", str(error))
        if service.generation != applied.generation:
            raise KubernetesError(f"somebody else has changed RayService {self._name} since it was applied; see `aiprod k8s status`")
        is_changed = self._before is None or self._before.generation != applied.generation
        if is_changed:
            warnings = [warning for warning in warnings if warning not in self._old_warnings]
        companions = replace(companions, failed_jobs={job: why for job, why in companions.failed_jobs.items() if job in self._jobs})
        return service, judge(service, warnings, stale=self._before if is_changed else None, companions=companions)

    def _report(self, verdict: Verdict) -> None:
        if verdict.outcome == "waits":
            self._say(f"waiting: {verdict.reason}")
        self._polls_by_problem = Counter({problem: self._polls_by_problem[problem] + 1 for problem in verdict.problems})
        for problem, polls in self._polls_by_problem.items():
            if polls >= POLLS_TO_REPORT:
                self._say(f"warning: {problem}")

    def _say(self, line: str) -> None:
        if line not in self._printed:
            self._printed.add(line)
            err.say(line)
