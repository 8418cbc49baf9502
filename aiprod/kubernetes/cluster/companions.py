"""Find problems in the objects that a RayService depends on: Deployments (such as Redis), weight download Jobs and volume claims."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from urllib.parse import quote

from aiprod.kubernetes.cluster.api_server import ApiServer, Object
from aiprod.kubernetes.cluster.service import WAITING_PREFIX, parse_pod
from aiprod.kubernetes.overlay.pods import WEIGHTS_LABEL


@dataclass(frozen=True)
class Companions:
    """The state of a RayService's companions: the Kubernetes objects that the service depends on.

    Objects are named KIND/NAME, such as `deployment/redis`.
    """

    problems: Mapping[str, str] = field(default_factory=dict[str, str])  # object name -> what is wrong; healthy objects are absent
    downloads: Sequence[str] = ()  # names of the Jobs that are downloading weights now
    failed_jobs: Mapping[str, str] = field(default_factory=dict[str, str])  # download Job's name -> why it failed; newest last

    @property
    def is_downloading(self) -> bool:
        """Whether a download is running.

        A Job whose pod cannot start does not count. Such a Job never fails, so it would seem to download for ever.
        """
        # If a Job's pod cannot start, the Job's entry in `problems` begins with WAITING_PREFIX.
        return any(not self.problems.get(job, "").startswith(WAITING_PREFIX) for job in self.downloads)


def jobs_path(namespace: str) -> str:
    return f"/apis/batch/v1/namespaces/{quote(namespace)}/jobs"


def read_companions(server: ApiServer, *, namespace: str, download: str | None = None) -> Companions:
    """Read the companions' state, skipping the kinds of objects that the user may not list.

    `download` names the service's current download Job. If it is given, other download Jobs are leftovers, and are ignored.
    """
    core = f"/api/v1/namespaces/{quote(namespace)}"
    pods = sorted(server.items(f"{core}/pods"), key=_created)
    # `visible_items` returns None if the user may not list that kind of object.
    claims = server.visible_items(f"{core}/persistentvolumeclaims") or []
    deployments = server.visible_items(f"/apis/apps/v1/namespaces/{quote(namespace)}/deployments") or []
    jobs = sorted(filter(_is_download, server.visible_items(jobs_path(namespace)) or ()), key=_created)
    problems = dict(_unbound_claims(claims, pods)) | dict(_unready_deployments(deployments, pods))
    downloads: list[str] = []
    failed_jobs: dict[str, str] = {}
    for job in jobs:
        subject = f"job/{_name(job)}"
        if download not in (None, subject):
            continue
        true_conditions = {each["type"]: each for each in job.get("status", {}).get("conditions", ()) if each["status"] == "True"}
        problem = _problem_of_pods(job, pods)
        if "Failed" in true_conditions:
            failed_jobs[subject] = problem or true_conditions["Failed"].get("message", "")
        elif "Complete" not in true_conditions:
            downloads.append(subject)
            if problem:
                problems[subject] = problem
    return Companions(problems, downloads, failed_jobs)


def _unbound_claims(claims: Sequence[Object], pods: Sequence[Object]) -> Iterator[tuple[str, str]]:
    volumes = [volume for pod in pods for volume in pod["spec"].get("volumes", ())]
    used = {volume.get("persistentVolumeClaim", {}).get("claimName") for volume in volumes}
    for claim in claims:
        if _name(claim) in used and claim.get("status", {}).get("phase") != "Bound":
            storage_class = claim["spec"].get("storageClassName") or "none"
            yield f"persistentvolumeclaim/{_name(claim)}", f"has no volume (storage class: {storage_class})"


def _unready_deployments(deployments: Sequence[Object], pods: Sequence[Object]) -> Iterator[tuple[str, str]]:
    for deployment in deployments:
        is_ready = deployment.get("status", {}).get("readyReplicas")
        if problem := _problem_of_pods(deployment, pods) or (None if is_ready else "has no ready pod"):
            yield f"deployment/{_name(deployment)}", problem


def _problem_of_pods(owner: Object, pods: Sequence[Object]) -> str | None:
    """Return the problem of the newest pod of a Deployment or a Job that has one."""
    labels = owner["spec"]["selector"].get("matchLabels", {})
    own = [parse_pod(pod) for pod in pods if labels and labels.items() <= pod["metadata"].get("labels", {}).items()]
    return next((pod.problem for pod in reversed(own) if pod.problem), None)


def _is_download(job: Object) -> bool:
    return WEIGHTS_LABEL.items() <= job["spec"]["template"].get("metadata", {}).get("labels", {}).items()


def _name(found: Object) -> str:
    return found["metadata"]["name"]


def _created(found: Object) -> str:
    return found["metadata"]["creationTimestamp"]
