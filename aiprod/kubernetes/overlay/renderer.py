"""Generate the derived files of an overlay: the kustomize folder that adapts AIPROD's base manifests to a user's cluster.

The user edits serve_config.yaml, pools.yaml and worker.yaml. These files are generated:

    rayservice.yaml  the worker groups and the Serve config, as a patch of the base's RayService
    disruption.yaml  the PodDisruptionBudgets
    weights.yaml     the volume claim for downloaded weights, and the Job that downloads them
    shipped/         a copy of this release's base and components, for an overlay outside a clone of the repository

kustomize alone is not enough, because it can replace a list in a custom resource only as a whole. The user would have to write
a copy of the worker's pod for each pool.
"""

import hashlib
import json
import re
import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import yaml

from aiprod.capacity.pools import POOL_LABEL, Pools
from aiprod.kubernetes.overlay.config_check import check_on_pools
from aiprod.kubernetes.overlay.pods import CACHE_CLAIM, DOWNLOAD_ANNOTATION, PART_OF, SUPERVISOR, Object, PodSpecs
from aiprod_components.errors import ConfigError, InvalidRequestError
from aiprod_components.files.config_files import FAST_LOADER, read_yaml
from aiprod_components.files.presence import exists, is_file
from aiprod_components.files.text_files import read_text
from aiprod_components.files.user_files import write_file
from aiprod_components.files.written_values import read_model
from deployments.config.serve_config import load_config

SHIPPED_FOLDER = Path(__file__).parent / "shipped"  # in a checkout, it holds symlinks to the folders of k8s/
# The names of an overlay's files.
CONFIG_FILE = "serve_config.yaml"
POOLS_FILE = "pools.yaml"
KUSTOMIZATION_FILE = "kustomization.yaml"
SERVICE_FILE = "rayservice.yaml"
DISRUPTION_BUDGETS_FILE = "disruption.yaml"
WEIGHTS_FILE = "weights.yaml"
# Each generated file begins with GENERATED_HEADER. ANY_GENERATED_HEADER also matches the header that earlier releases wrote.
GENERATED_HEADER = "# Written by `aiprod k8s render`. Change serve_config.yaml or pools.yaml, or add a patch.\n"
ANY_GENERATED_HEADER = re.compile(r"^# Written by `(aiprod k8s render|python -m k8s\.render)`", re.MULTILINE)
CHECKSUM_PREFIX = "# Checksum: "  # begins the second line of a generated file; the checksum reveals edits by hand
POOL_NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")  # a DNS label
# Matches the strings that must be quoted in YAML. Kubernetes parses more strings as numbers, dates or booleans than PyYAML does,
# such as 12e4567, 0X1f, 0o17, 1_0e3, 2027-1-2 and y. To be safe, this matches any string that consists only of such characters.
NEEDS_QUOTES = re.compile(r"[-+.\d][-+.,:_ \da-fotxz]*|[-+]?\.(inf|nan)|[yn]", re.IGNORECASE)
# The name of an annotation on the head's pod template. It holds a hash of the Serve config without IN_PLACE_OPTIONS (below).
# So changing any other option changes the template, and KubeRay starts a new cluster.
CONFIG_DIGEST_ANNOTATION = "aiprod-config"
# Options of a deployment that Serve changes without replacing its replicas.
IN_PLACE_OPTIONS = (
    *("num_replicas", "autoscaling_config", "user_config", "max_ongoing_requests", "max_queued_requests"),
    *("graceful_shutdown_timeout_s", "graceful_shutdown_wait_loop_s", "health_check_period_s", "health_check_timeout_s"),
)
# The Job that downloads the weights is kept this long after it ends, so that its log can be read.
# Once it is gone, the next apply runs it again, and it downloads any missing files.
JOB_TTL_SECONDS = 3600


def render(overlay: Path, *, warn: Callable[[str], None], force: bool = False) -> list[str]:
    """Check an overlay, rewrite its stale generated files, and return their names.

    Raises AiprodError if the overlay is invalid or, without `force`, if one of those files was edited by hand.
    """
    pods = _read_pods(overlay)
    groups = [pods.worker_group(pool) for pool in pods.pools.pools]
    check_on_pools(overlay / CONFIG_FILE, groups, warn=warn)
    stale = stale_files(overlay)
    if not force and (edited := ", ".join(name for name in stale if _is_edited(overlay / name))):
        way_out = f"move your changes into a patch that {KUSTOMIZATION_FILE} lists, then delete the file"
        raise InvalidRequestError(f"{overlay} has changes in {edited}, which rendering would replace; {way_out}", field="overlay")
    write_files(overlay, stale)
    return list(stale)


def check_files(files: Mapping[str, str]) -> None:
    """Render an overlay's files in a temporary folder, to check them. Raises AiprodError."""
    with TemporaryDirectory() as folder:
        write_files(Path(folder), files)
        try:
            render(Path(folder), warn=lambda _: None)
        except (ConfigError, InvalidRequestError) as error:
            problem = error.message.replace(f"{folder}/", "the planned ")
            raise ConfigError(f"nothing was written: {problem}", field=error.field) from error


def refuse_stale(folder: Path) -> None:
    """Raise ConfigError if an overlay, or one that it builds on, has not been rendered."""
    if not is_file(folder / KUSTOMIZATION_FILE):
        return
    if is_file(folder / POOLS_FILE) and is_file(folder / CONFIG_FILE):
        if stale := ", ".join(stale_files(folder)):
            way_out = f"run `aiprod k8s render {shlex.quote(str(folder))}`"
            raise ConfigError(f"{folder} has stale files ({stale}); {way_out}", field="source")
    else:
        for part in _parts(folder):
            refuse_stale(folder / part)


def stale_files(overlay: Path) -> dict[str, str]:
    """Return the right text of each written file that is missing, or says something else."""
    return {name: text for name, text in rendered(overlay).items() if not _says(overlay / name, text)}


def rendered(overlay: Path) -> dict[str, str]:
    """Return the texts of the written files by name."""
    pods = _read_pods(overlay)
    parts = _parts(overlay)
    service = _service(pods, read_text(overlay / CONFIG_FILE))
    files = {DISRUPTION_BUDGETS_FILE: dump(_budgets(pods.pools))}
    if WEIGHTS_FILE in parts:
        weights = list(_weights(pods, images=_read(overlay / KUSTOMIZATION_FILE).get("images")))
        files[WEIGHTS_FILE] = dump(weights)
        jobs = (f"job/{each['metadata']['name']}" for each in weights if each["kind"] == "Job")
        service["metadata"]["annotations"] = {DOWNLOAD_ANNOTATION: next(jobs, "none")}
    elif pods.pools.cache:
        way_out = f"add {WEIGHTS_FILE} to the resources of {KUSTOMIZATION_FILE}"
        raise ConfigError(f"{overlay / POOLS_FILE} has a cache; {way_out}", field="cache")
    files[SERVICE_FILE] = dump([service, *_supervisor(pods)])
    for folder in (SHIPPED_FOLDER / "base", *(SHIPPED_FOLDER / "components").iterdir()):
        if (part := folder.relative_to(SHIPPED_FOLDER.parent).as_posix()) in parts:
            files |= {f"{part}/{file.name}": read_text(file) for file in folder.glob("*.yaml")}
    return {name: f"{GENERATED_HEADER}{CHECKSUM_PREFIX}{_checksum(files[name])}\n{files[name]}" for name in sorted(files)}


def write_files(folder: Path, files: Mapping[str, str]) -> None:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        write_file(folder / name, text)


def dump(documents: Iterable[Object]) -> str:
    """Return manifests as YAML."""
    return yaml.dump_all(documents, Dumper=_Dumper, sort_keys=False, allow_unicode=True, width=140)


def manifest(version: str, kind: str, name: str, **content: Any) -> Object:
    metadata = {"name": name, "labels": PART_OF}
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **content}


def _read(path: Path) -> Object:
    content = read_yaml(path, error_type=ConfigError).content
    if not isinstance(content, dict):
        raise ConfigError(
            f"{path} has no fields; `aiprod k8s init` writes an overlay to start from",
        )
    return content


def _parts(folder: Path) -> list[str]:
    """Return the files and folders that a kustomization includes."""
    content = _read(folder / KUSTOMIZATION_FILE)
    parts: list[str] = []
    for key in ("resources", "components"):
        listed = content.get(key) or []
        if not isinstance(listed, list):
            problem = f"{folder / KUSTOMIZATION_FILE}: {key} is {listed!r}"
            raise ConfigError(f"{problem}; write a list of paths", field=key)
        parts += [Path(str(part)).as_posix() for part in listed]
    return parts


def _read_pods(overlay: Path) -> PodSpecs:
    pools = read_model(overlay / POOLS_FILE, Pools)
    for pool in pools.pools:
        at = f"{overlay / POOLS_FILE}: pool {pool.name!r}"
        if not POOL_NAME.fullmatch(pool.name) or pool.name == "head":
            way_out = "take small letters, digits and dashes, and not `head`"
            raise ConfigError(f"{at} cannot name a worker group; {way_out}", field="name")
        if pool.cpus is None or pool.memory is None:
            way_out = "set both, as in cpus: 8, memory: 64Gi"
            raise ConfigError(f"{at} lacks cpus or memory for its pods; {way_out}", field="pools")
    return PodSpecs(_read_template(overlay), pools, load_config(overlay / CONFIG_FILE, in_cluster=True))


def _read_template(overlay: Path) -> Object:
    """Read the overlay's own worker.yaml, else that of its base."""
    bases = [overlay / part for part in _parts(overlay) if not part.startswith(f"{SHIPPED_FOLDER.name}/")]
    places = [folder / "worker.yaml" for folder in (overlay, *bases, SHIPPED_FOLDER / "base")]
    path = next(filter(is_file, places))
    match template := _read(path):
        case {
            "metadata": {"labels": dict()},
            "spec": {"containers": [{"volumeMounts": list()}, *_], "volumes": list()},
        }:
            return template
        case _:
            raise ConfigError(f"{path} is not a whole pod; start from a copy of base/worker.yaml")


def _checksum(text: str) -> str:
    """Hash a file's documents, so that a formatter's work does not count as an edit."""
    documents = json.dumps(list(yaml.load_all(text, FAST_LOADER)), sort_keys=True, default=str)
    return hashlib.sha256(documents.encode()).hexdigest()[:16]


def _is_edited(path: Path) -> bool:
    """Return whether a file is not as rendering wrote it. Releases before 0.5.0 wrote the first line, and no checksum."""
    text = path.read_text(encoding="utf-8", errors="replace") if exists(path) else ""
    if not text.strip() or (CHECKSUM_PREFIX not in text and ANY_GENERATED_HEADER.search(text)):
        return False
    try:
        return CHECKSUM_PREFIX + _checksum(text) not in text
    except yaml.YAMLError, TypeError:  # keys that are no texts cannot be sorted
        return True


def _says(path: Path, text: str) -> bool:
    """Return whether a file has these documents, however a formatter has written them."""
    try:
        written = list(yaml.load_all(path.read_bytes(), FAST_LOADER))
    except FileNotFoundError, yaml.YAMLError:
        return False
    return written == list(yaml.load_all(text, FAST_LOADER))


def _service(pods: PodSpecs, config: str) -> Object:
    cluster: Object = {"workerGroupSpecs": [pods.worker_group(pool) for pool in pods.pools.pools]}
    head: Object = {"metadata": {"annotations": {CONFIG_DIGEST_ANNOTATION: _digest_of_replicas(pods.config.content)}}}
    if pods.pools.cache:
        base = _read(SHIPPED_FOLDER / "base" / SERVICE_FILE)["spec"]["rayClusterConfig"]["headGroupSpec"]
        head |= pods.head_patch(base["template"])
    cluster["headGroupSpec"] = {"template": head}
    spec = {"serveConfigV2": config, "rayClusterConfig": cluster}
    return manifest("ray.io/v1", "RayService", "aiprod", spec=spec)


def _digest_of_replicas(config: Mapping[str, Any]) -> str:
    """Digest all of a Serve config that running replicas and proxies cannot take up.

    As an annotation of the head, it makes KubeRay try such a change in a new cluster, while the old one serves.
    """
    applications = []
    for application in config["applications"]:
        deployments = application.get("deployments") or ()
        fixed = [{key: value for key, value in each.items() if key not in IN_PLACE_OPTIONS} for each in deployments]
        applications.append({**application, "deployments": fixed})
    text = json.dumps({**config, "applications": applications}, sort_keys=True, default=str)
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def _supervisor(pods: PodSpecs) -> Iterator[Object]:
    """Let the supervisor pull the image as workers do."""
    if secrets := pods.template["spec"].get("imagePullSecrets"):
        yield manifest("apps/v1", "Deployment", SUPERVISOR, spec={"template": {"spec": {"imagePullSecrets": secrets}}})


def _budgets(pools: Pools) -> Iterator[Object]:
    """Protect the head and each pool's minimum. Percentages do not work for KubeRay's pods."""
    minimums = {"head": 1} | {pool.name: pool.min for pool in pools.pools if pool.min}
    for name, count in minimums.items():
        spec = {"minAvailable": count, "selector": {"matchLabels": PART_OF | {POOL_LABEL: name}}}
        yield manifest("policy/v1", "PodDisruptionBudget", f"aiprod-{name}", spec=spec)


def _weights(pods: PodSpecs, *, images: object) -> Iterator[Object]:
    cache = pods.pools.cache
    if cache is None:
        return
    claim: Object = {
        "accessModes": ["ReadWriteOnce" if cache.one_node else "ReadWriteMany"],
        "resources": {"requests": {"storage": f"{cache.gigabytes}Gi"}},
    }
    if cache.storage_class is not None:
        claim["storageClassName"] = cache.storage_class
    yield manifest("v1", "PersistentVolumeClaim", CACHE_CLAIM, spec=claim)
    if pod := pods.fetcher():
        # The pod of a Job cannot change, so other weights or another image need another name.
        text = json.dumps([pod, images], sort_keys=True, default=str)  # a tag may read as a date
        digest = hashlib.sha256(text.encode()).hexdigest()
        spec = {"ttlSecondsAfterFinished": JOB_TTL_SECONDS, "template": pod}
        yield manifest("batch/v1", "Job", f"aiprod-weights-{digest[:8]}", spec=spec)


class _Dumper(yaml.SafeDumper):
    """Writes no aliases, and texts with several lines as readable blocks."""

    def ignore_aliases(self, data: Any) -> bool:
        return True


def _text(dumper: yaml.SafeDumper, text: str) -> yaml.Node:
    style = "'" if NEEDS_QUOTES.fullmatch(text) else None
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, "|" if "\n" in text else style)


_Dumper.add_representer(str, _text)
