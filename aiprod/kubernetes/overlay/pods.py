"""Build the Kubernetes pod specs for Ray's workers, Ray's head, and the Job that downloads weights.

`aiprod k8s render` writes these specs into an overlay, the folder of manifests for one cluster. The inputs are the pod
template (worker.yaml), the node pools (pools.yaml) and the Serve config.
"""

from collections.abc import Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass
from typing import Any

from aiprod.capacity.pools import POOL_LABEL, Pool, Pools
from aiprod.kubernetes.overlay.gpu_nodes import node_affinity
from aiprod.kubernetes.overlay.weights import hub_names, pull_command
from aiprod_components import start_cache
from deployments.config.view import ServeConfig
from deployments.storage import admin

PART_OF = {"app.kubernetes.io/part-of": "aiprod"}  # the label of all of AIPROD's pods
API_LABEL = {"aiprod-api": "yes"}  # the label of pods that run the API
WEIGHTS_LABEL = {"app.kubernetes.io/component": "weights"}  # the label of pods that download weights
GPU = "nvidia.com/gpu"  # Kubernetes' resource name
MODELS_MOUNT = "/models"  # where pods mount the volume with the user's own weights
CACHE_CLAIM = "aiprod-cache"  # the volume claim for downloaded weights
DOWNLOAD_ANNOTATION = "aiprod-download"  # annotates the RayService with the name of the Job that fetches its weights
SUPERVISOR = "aiprod-supervisor"  # the name of the Deployment that supervises upgrades
# Keys of AIPROD's Kubernetes Secret that the API's pods require as environment variables.
API_SECRET_KEYS = ("PGPASSWORD", "AIPROD_PEPPER")
# Keys that pods get as environment variables only if the Secret has them.
OPTIONAL_SECRET_KEYS = (
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "GOOGLE_SERVICE_ACCOUNT_KEY",
    "AZURE_STORAGE_ACCOUNT_KEY",
    "AIPROD_WATERMARK_KEY",
    "HF_TOKEN",
)
# Hides all GPUs. Where NVIDIA's runtime is the default, a pod that asks for no GPU would otherwise see all GPUs of its node.
NO_GPUS = {"name": "NVIDIA_VISIBLE_DEVICES", "value": "void"}
FETCH_RESOURCES = {"cpu": "1", "memory": "8Gi"}  # of each container that downloads weights

Object = dict[str, Any]  # a Kubernetes object, or a part of one, as parsed YAML


@dataclass(frozen=True)
class PodSpecs:
    """Builds the pod specs of an overlay. `template` is the content of worker.yaml."""

    template: Object
    pools: Pools
    config: ServeConfig

    def worker_group(self, pool: Pool) -> Object:
        """Return KubeRay's worker group for a pool."""
        return {
            "groupName": pool.name,
            "replicas": pool.min,
            "minReplicas": pool.min,
            "maxReplicas": pool.max,
            "idleTimeoutSeconds": pool.idle_seconds,
            "labels": {POOL_LABEL: pool.name},
            "rayStartParams": {
                "metrics-export-port": "8080",
                "dashboard-agent-listen-port": "52365",
            },
            "scaleStrategy": {},  # KubeRay's Go code writes this empty field, as it does the status in base/rayservice.yaml
            "template": self._worker(pool),
        }

    def head_patch(self, head: Object) -> Object:
        """Return a patch for the head pod: its containers and volumes, with the weights' volumes mounted."""
        spec = deepcopy({key: head["spec"][key] for key in ("containers", "volumes")})
        self._mount_weights(spec)
        return {"spec": spec}

    def fetcher(self) -> Object | None:
        """Return the pod that downloads weights, with a container for each family on the hub. Return None if there is no such family."""
        commands = [pull_command(args) for args in self.config.served_args.values() if hub_names(args)]
        if not commands:
            return None
        spec = deepcopy(self.template["spec"])
        spec.pop("terminationGracePeriodSeconds", None)
        # A cluster may have no other nodes than those with GPUs.
        _tolerate(spec, key=GPU, operator="Exists")
        _add_variables(spec, [_secret("HF_TOKEN", optional=True), NO_GPUS])
        self._mount_weights(spec)
        container = spec["containers"][0] | {"resources": _resources(FETCH_RESOURCES)}
        container["terminationMessagePolicy"] = "FallbackToLogsOnError"  # `status` reads the cause there
        for ray_only_field in ("ports", "lifecycle", "startupProbe", "livenessProbe", "readinessProbe"):
            container.pop(ray_only_field, None)
        spec["containers"] = [
            container
            | {
                "name": f"pull-{number}",
                "command": command,
            }
            for number, command in enumerate(commands, 1)
        ]
        return {"metadata": {"labels": PART_OF | WEIGHTS_LABEL}, "spec": spec}

    def _worker(self, pool: Pool) -> Object:
        pod = deepcopy(self.template)
        pod["metadata"]["labels"] |= {POOL_LABEL: pool.name} | (API_LABEL if pool.api else {})
        spec = pod["spec"]
        container = spec["containers"][0]
        amounts = {"cpu": str(pool.cpus), "memory": str(pool.memory)}
        if gpus := pool.max_gpus // pool.max:
            amounts[GPU] = str(gpus)
            _tolerate(spec, key=GPU, operator="Exists")
            if self.pools.runtime_class:
                spec["runtimeClassName"] = self.pools.runtime_class
        else:
            _add_variables(spec, [NO_GPUS])
        container["resources"] = _resources(amounts)
        for name in filter(None, (pool.name, pool.part_of)):
            _tolerate(spec, key=POOL_LABEL, operator="Equal", value=name)
        if pool.node_selector:
            spec.setdefault("nodeSelector", {}).update(pool.node_selector)
        elif pool.accelerator:
            spec["affinity"] = node_affinity(pool.accelerator) | spec.get("affinity", {})
        if pool.notice_seconds is not None:
            container["lifecycle"]["preStop"]["exec"]["command"][-1] = str(pool.notice_seconds)
        _add_variables(spec, self._credentials(pool))
        self._mount_weights(spec)
        if converted := self.pools.start_cache:
            _mount(spec, converted.claim, "/start-cache")
            limit = _variable(start_cache.LIMIT_VARIABLE, str(converted.gigabytes))
            _add_variables(spec, [_variable(start_cache.FOLDER_VARIABLE, "/start-cache"), limit])
        return pod

    def _credentials(self, pool: Pool) -> list[Object]:
        """Return a pool's variables from the Secret, with each `key_variable` of the config."""
        api = next((each.args for each in self.config.apis), None)
        scorers = (api.moderation.text, api.moderation.pictures) if api and api.moderation else ()
        of_families = [args.get("key_variable") for args in self.config.served_args.values()]
        named = filter(None, (*of_families, *(each.key_variable for each in scorers if each)))
        optional = [_secret(name, optional=True) for name in (*OPTIONAL_SECRET_KEYS, *named)]
        if not pool.api:
            return optional
        database = _variable(admin.DATABASE_VARIABLE, (api.database or "") if api else "")
        return [*map(_secret, API_SECRET_KEYS), database, *optional]

    def _mount_weights(self, spec: Object) -> None:
        if self.pools.models:
            _mount(spec, self.pools.models, MODELS_MOUNT, readOnly=True)
        if self.pools.cache:
            _mount(spec, CACHE_CLAIM, "/cache")
            hub = _variable("HF_HOME", "/cache/huggingface")
            _add_variables(spec, [hub, _variable("TORCH_HOME", "/cache/torch")])


def _variable(name: str, value: str) -> Object:
    return {"name": name, "value": value}


def _secret(name: str, **options: bool) -> Object:
    """Describe a variable whose value is in the Secret `aiprod` under the same name."""
    return {"name": name, "valueFrom": {"secretKeyRef": {"name": "aiprod", "key": name, **options}}}


def _add_variables(spec: Object, variables: Sequence[Object]) -> None:
    """Add those variables that the template does not set itself."""
    present = spec["containers"][0].setdefault("env", [])
    for variable in variables:
        if all(each["name"] != variable["name"] for each in present):
            present.append(variable)


def _mount(spec: Object, claim: str, path: str, **options: bool) -> None:
    """Mount a claim. It gets one volume for all its paths: with two, a pod may never start."""
    source = {"claimName": claim, **options}
    same = [each["name"] for each in spec["volumes"] if each.get("persistentVolumeClaim") == source]
    name = same[0] if same else path.strip("/")
    if not same:
        spec["volumes"].append({"name": name, "persistentVolumeClaim": source})
    spec["containers"][0]["volumeMounts"].append({"name": name, "mountPath": path, **options})


def _tolerate(spec: Object, **taint: str) -> None:
    spec.setdefault("tolerations", []).append(taint | {"effect": "NoSchedule"})


def _resources(amounts: Mapping[str, str]) -> Object:
    """Request the limits: Ray counts those, and no pod is evicted for using what it requested."""
    return {"requests": dict(amounts), "limits": dict(amounts)}
