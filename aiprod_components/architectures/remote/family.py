"""Build the family of a model that runs on remote servers, from its config options alone."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property

from aiprod_components.architectures.remote import ARCHITECTURE
from aiprod_components.architectures.remote.dialect import IMAGE_FIELD, check_dialect, is_sent
from aiprod_components.architectures.remote.engines import ENGINES, Engine
from aiprod_components.architectures.remote.options import Dialect, RemoteOptions, VideoDefaults
from aiprod_components.calls import TYPICAL_SAMPLER_STEPS, Guidance
from aiprod_components.errors import ConfigError, shown
from aiprod_components.families.base import Family, Limits, SamplingDefaults
from aiprod_components.families.fingerprint import fingerprint_of
from aiprod_components.values import LatentGrid, VideoShape

VALID_URL = re.compile(r"https?://[^\s/?#@]+(/[^\s?#]*)?/v1")  # a valid server URL: it ends in /v1, and has no credentials
VALID_VARIABLE = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")  # a valid name of an environment variable
DEFAULT_VIDEO = VideoShape(81, 480, 832, 16.0)  # the default frames, height, width and frame rate, if the config has no `defaults`
# Generous limits, so that a typo in a request cannot cost hours. Each server refuses by itself what its model cannot make.
LIMITS = Limits(max_frames=3600, min_side=64, max_side=4096, max_pixels=4096 * 2304, max_steps=200, max_prompt_bytes=20_000)
# Maps optional fields of AIPROD's request to the fields in which the remote server receives them.
# The option `dialect` can say that a server does not take one of these fields. A request that needs that field is then
# refused, so that its value is not silently ignored.
SERVER_FIELDS = {
    "negative_prompt": "negative_prompt",
    "num_inference_steps": "num_inference_steps",
    "guidance_scale": "guidance_scale",
    "image": IMAGE_FIELD,
    "first_frame_model": IMAGE_FIELD,  # another model generates the first frame, which is then sent like `image`
}


@dataclass(frozen=True, kw_only=True)
class RemoteFamily(Family):
    """A model on remote `servers`, whose addresses end in /v1."""

    architecture = ARCHITECTURE

    options: RemoteOptions
    servers: tuple[str, ...]
    engine: Engine  # the kind of server software
    dialect: Dialect  # changes to the requests, for a model that expects other fields than usual

    @property
    def hub_name(self) -> str | None:
        """The name under which the remote server knows the model, or None if that name is missing or is a file path."""
        model = self.options.model
        return model if model and not model.startswith("/") else None

    def truncation(self, text: str) -> str | None:
        """Return a warning if the server may truncate the prompt `text`.

        This is a guess from the prompt's bytes: the server's tokenizer is unknown, and its response does not report truncation.
        """
        size = len(text.encode())
        if size <= self.options.prompt_bytes:
            return None
        limit = f"{self.options.prompt_bytes} bytes (its option prompt_bytes)"
        return f"{self.name}'s server may cut a prompt of over {limit}, and this has {size}"

    def replicas_error(self, stage: str) -> str | None:
        """Return why a stage cannot have several replicas, or None if it can."""
        return f"{self.engine.title} swaps videos that overlap" if stage == "engine" and self.engine.swaps_results else None

    @property
    def unsupported_fields(self) -> Mapping[str, str]:
        """The request fields that this model does not support, each with its error message."""
        omitted = {
            field: f"{self.name}'s server takes no {sent}; leave it out"
            for field, sent in SERVER_FIELDS.items()
            if not is_sent(sent, self.dialect)
        }
        return omitted | {
            "loras": f"{self.name} is on another server, which AIPROD gives no LoRAs; leave them out",
            "image_strength": f"{self.name} decides itself how closely it follows the image; leave it out",
        }

    @cached_property
    def fingerprint(self) -> str:
        """Hash what the config says of the model. Its weights are unknown, so no job gets the result of another."""
        model = {"name": self.name, "engine": self.engine.title, "model": self.options.model, "servers": self.servers}
        rules = self.dialect.model_dump(exclude_defaults=True)
        return fingerprint_of(model | rules | ({"plugins": self.hash_helpers()} if self.plugins else {}), ())


def make(name: str, weights: None, options: RemoteOptions) -> Family:
    """Describe a model on other servers; nobody is asked for it yet. Raises ConfigError for options."""
    url = options.url or ()
    engine = options.engine
    key_variable = options.key_variable
    servers = tuple(address.rstrip("/") for address in ([url] if isinstance(url, str) else url))
    if not servers or not all(map(VALID_URL.fullmatch, servers)):
        wrong = [re.sub(r"//.*@", "//…@", server) for server in servers if not VALID_URL.fullmatch(server)]  # which may have a password
        given = ", ".join(map(shown, wrong)) or "missing"
        raise ConfigError(f"url is {given}; name the address of {name}'s server up to /v1, such as http://vllm-omni:8000/v1, without a key")
    if engine not in ENGINES:
        raise ConfigError(f"engine is {shown(engine)}; say what answers at {name}'s url: {', '.join(ENGINES)}")
    if key_variable is not None and not VALID_VARIABLE.fullmatch(key_variable):  # it may be the key itself, which no message may repeat
        raise ConfigError("key_variable must be the name of an environment variable that holds the API key, such as H3_KEY, not the key")
    dialect = Dialect.model_validate(options.dialect or {})
    check_dialect(dialect, ENGINES[engine])
    return RemoteFamily(
        name=name,
        title=f"{options.model or name} on {ENGINES[engine].title}",
        licence="that of its weights, which are on another server",
        grid=LatentGrid(time=1, space=options.size_multiple or ENGINES[engine].size_multiple, channels=1),  # any length
        limits=LIMITS,
        sampling=SamplingDefaults(num_inference_steps=TYPICAL_SAMPLER_STEPS, guidance=Guidance()),
        video=DEFAULT_VIDEO if options.defaults is None else _video_of(VideoDefaults.model_validate(options.defaults)),
        options=options,
        servers=servers,
        engine=ENGINES[engine],
        dialect=dialect,
    )


def _video_of(defaults: VideoDefaults) -> VideoShape:
    width, _, height = defaults.size.partition("x")
    return VideoShape(defaults.num_frames, int(height), int(width), defaults.fps)
