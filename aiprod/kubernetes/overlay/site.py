"""Hold and validate the options of `aiprod k8s init` that describe the user's cluster (the "site"): image, stores and volume.

That command writes a kustomize overlay, which adapts AIPROD's manifests to the site. The stores are PostgreSQL, Redis and
the bucket. With `--trial-stores`, the overlay runs them in the cluster too, for trying AIPROD out.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from aiprod.kubernetes.overlay.pods import API_SECRET_KEYS, OPTIONAL_SECRET_KEYS
from aiprod_components.errors import InvalidRequestError
from deployments.version import RELEASE

LOCAL_IMAGE = f"aiprod:{RELEASE}-gpu"  # the default of --image
# Matches [REGISTRY/]NAME[:TAG][@DIGEST]. The groups are named after the fields of kustomize's `images`.
IMAGE = (
    r"(?P<newName>([\w.-]+(:\d+)?/)?[a-z0-9][a-z0-9._/-]*)"
    r"(:(?P<newTag>\w[\w.-]*))?(@(?P<digest>sha256:[0-9a-f]{64}))?"
)
OBJECT_NAME = r"[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?"  # a valid name of a Kubernetes object
# For each option, the pattern that it must match, and an example for the error message.
OPTION_PATTERNS = {
    "image": (IMAGE, f"registry.example.com/{LOCAL_IMAGE}"),
    "namespace": (r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?", "aiprod"),
    "database": (
        r"postgres(ql)?(\+\w+)?://[^\s\[\]]*",
        "postgresql://aiprod@postgresql.invalid/aiprod",
    ),
    "redis": (r"rediss?://[\w.-]+:\d{1,5}", "rediss://redis.invalid:6379"),
    "bucket": (r"(s3|gs|az)://[\w.-]+(/\S*)?", "s3://bucket.invalid/artifacts"),
    "storage_class": (OBJECT_NAME, "standard-rwx"),  # the StorageClass of the cache volume, which the pods share
    "stores_class": (OBJECT_NAME, "gp3"),  # the StorageClass of the trial stores' volumes
    "runtime_class": (OBJECT_NAME, "nvidia"),
}
STORES = ("database", "redis", "bucket")  # the options that name a store
PASSWORD = re.compile(r"://[^/@:]*:.*@|password=")  # finds a password in a URL
# The environment variables that belong in the Kubernetes Secret. The option --env refuses them.
SECRETS = (*API_SECRET_KEYS, *OPTIONAL_SECRET_KEYS, "REDIS_PASSWORD")
DEFAULT_PORTS = {"postgres": 5432, "https": 443, "http": 80}  # by the prefix of a URL's scheme
MAX_PORT = 65535
# The API's config args with `--trial-stores`.
TRIAL_ARGS = {
    "database": "postgresql+psycopg://",  # the rest comes from environment variables such as PGHOST
    "artifacts": "s3://aiprod/artifacts",
    "links": False,  # only pods can reach this bucket, so downloads go through the API instead of links to the bucket
}


@dataclass(frozen=True)
class Site:
    """Holds the options of `aiprod k8s init`, one field for each. Creating it raises InvalidRequestError for an invalid one."""

    image: str | None = None
    namespace: str = "aiprod"
    database: str | None = None
    redis: str | None = None
    bucket: str | None = None
    trial_stores: bool = False
    env: Mapping[str, str] = field(default_factory=dict[str, str])
    storage_class: str | None = None
    one_node: bool = False
    monitoring: bool = False
    stores_class: str | None = None
    runtime_class: str | None = None

    def __post_init__(self) -> None:
        in_secret = "an overlay holds no secrets: give it to `aiprod k8s secret`"
        for option, (form, example) in OPTION_PATTERNS.items():
            if (value := getattr(self, option)) is None:
                continue
            flag = f"--{option.replace('_', '-')}"
            if PASSWORD.search(value):
                raise InvalidRequestError(f"{flag} has a password; {in_secret}", field=option)
            if not re.fullmatch(form, value, re.ASCII):
                raise InvalidRequestError(
                    f"{flag} is {value!r}; write it like {example}",
                    field=option,
                )
            _check_ports(value, option=option)
            if self.trial_stores and option in STORES:
                problem = f"--trial-stores brings its own {option}"
                raise InvalidRequestError(
                    f"{problem}; leave out one of the two options",
                    field=option,
                )
        if self.stores_class and not self.trial_stores:
            problem = f"--stores-class {self.stores_class} is for the volumes of the trial stores"
            raise InvalidRequestError(f"{problem}; add --trial-stores, or leave it out", field="stores_class")
        for name, value in self.env.items():
            if name in SECRETS:
                raise InvalidRequestError(f"--env has {name}; {in_secret}", field="env")
            if PASSWORD.search(value):
                way_out = "an overlay holds no secrets: add a patch that reads it from a Secret"
                raise InvalidRequestError(f"--env {name} has a password; {way_out}", field="env")
            _check_ports(value, option="env")

    @property
    def image_entry(self) -> dict[str, str]:
        """The image as kustomize names it. Without a tag it is that of this release."""
        found = re.fullmatch(IMAGE, self.image or LOCAL_IMAGE)
        assert found is not None
        parts = {key: value for key, value in found.groupdict().items() if value}
        if "digest" not in parts:
            parts.setdefault("newTag", f"{RELEASE}-gpu")
        return {"name": "aiprod", **parts}

    @property
    def api_args(self) -> dict[str, Any]:
        if self.trial_stores:
            return dict(TRIAL_ARGS)
        return {"database": self.address_of("database"), "artifacts": self.address_of("bucket")}

    def address_of(self, store: str) -> str:
        """Return the URL of a store, or a placeholder that leads nowhere."""
        return getattr(self, store) or OPTION_PATTERNS[store][1]

    def gaps(self) -> Iterator[str]:
        """Say what keeps the overlay from running."""
        if self.image is None:
            yield f"the nodes must have the image {LOCAL_IMAGE}; --image names one in your registry"
        missing = [f"--{store}" for store in STORES if getattr(self, store) is None]
        if missing and not self.trial_stores:
            yield f"the overlay has placeholders for {', '.join(missing)}; give them, or --trial-stores"


def _check_ports(value: str, *, option: str) -> None:
    if (port := max(ports_of(value), default=0)) > MAX_PORT:
        message = f"--{option} has the port {port}; give one from 1 to {MAX_PORT}"
        raise InvalidRequestError(message, field=option)


def ports_of(text: str) -> set[int]:
    """Return the ports of a URL, which may have several hosts; none for another text."""
    url = re.match(r"(?P<scheme>[a-z+]+)://(?P<hosts>[\w.@-][^/?#]*)", text)
    if url is None:
        return set()
    default = next(
        (port for scheme, port in DEFAULT_PORTS.items() if url["scheme"].startswith(scheme)),
        0,
    )
    named = [re.search(r":(\d+)$", host) for host in url["hosts"].split(",")]
    return {int(found[1]) if found else default for found in named} - {0}
