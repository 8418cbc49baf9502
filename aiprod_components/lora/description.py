"""Describe a LoRA file: what it changes, what it is for, and whether it fits its model family.

The LoRA's tensors are not read, only the file's header. An optional file NAME.json may lie beside NAME.safetensors.
That "sidecar" overrides fields of the header, and can set defaults for requests.
"""

import hashlib
import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Annotated, Any

from pydantic import BaseModel, Field, ValidationError

from aiprod_components.calls.sampling import EVALUATIONS_PER_STEP, NATIVE_SAMPLERS, LoraUse
from aiprod_components.diffusion.schedulers import check_sigmas
from aiprod_components.errors import CheckpointError, FileChangingError, InvalidRequestError, LoraChangingError
from aiprod_components.families.cameras import CAMERA_MOVES, move_in_name, normalize_phrases, usual_phrases
from aiprod_components.families.ranges import FlowShift, NoiseLevel, Scale
from aiprod_components.files.digests import digest_of_file
from aiprod_components.files.presence import is_file
from aiprod_components.files.written_values import matching
from aiprod_components.hub.repositories import HubName
from aiprod_components.lora.headers import Layout, Shapes, find_shape_mismatch, read_metadata, read_sidecars, sidecar_names
from aiprod_components.lora.layers import SECOND_TRANSFORMER
from aiprod_components.lora.names import guess_noise_ranges, stage_1_kind, steps_in_name
from aiprod_components.media.controls import CONTROL_NAMES

DISTILLED = "distilled"  # name of the LoRA for few-step sampling
# An in-context LoRA follows a reference video. In LTX-2's in-context LoRAs, this header field says how many times smaller
# the reference is than stage 1's video. Our own name for the field is `downscale`.
REFERENCE_FACTOR = "reference_downscale_factor"
LORA_STAGES = ("denoiser", "refiner")  # the stages whose networks take LoRAs

# The header fields that the sidecar may override:
# - component: the stage that the LoRA is for, or "both".
# - refines: whether stage 2 applies the LoRA too.
# - control: what the LoRA follows in a reference video, such as its edges.
# - downscale: how many times smaller the reference is than stage 1's video.
# - camera: the camera move that the LoRA makes.
# - transformer: "high", "low" or "both", for a model with one transformer for high noise and one for low noise.
SIDECAR_FIELDS = ("component", "refines", "control", "downscale", "camera", "transformer")
BOTH = "both"
NOISE_RANGES = ("high", "low", BOTH)  # the accepted values of `transformer`
BOOLEAN_WORDS = {"yes": True, "true": True, "no": False, "false": False}  # the accepted values of `refines`
DIGEST_DIGITS = 12  # hex digits of a LoRA's digest

SAMPLERS = tuple(dict.fromkeys((*NATIVE_SAMPLERS, *EVALUATIONS_PER_STEP)))  # the samplers that a sidecar may name, without duplicates
MOTION_TRACK = "motion-track"  # an in-context LoRA of LTX-2 with this text in its file name follows point tracks
LIST_SEPARATOR = "+"  # separates several controls, or several required LoRAs, in one field


class Settings(BaseModel, allow_inf_nan=False):
    """The request fields whose defaults a LoRA's NAME.json can set."""

    num_inference_steps: int | None = Field(default=None, ge=1, le=100)
    sigmas: tuple[float, ...] | None = None
    guidance_scale: Scale | None = None
    guidance_scale_2: Scale | None = None
    flow_shift: FlowShift | None = None
    sampler: Annotated[str, matching("|".join(SAMPLERS), words=f"one of {', '.join(SAMPLERS)}")] | None = None
    boundary_ratio: NoiseLevel | None = None


@dataclass(frozen=True)
class LoraFile:
    """Describes one of a family's LoRAs.

    A LoRA with a `control`, such as edges, makes the denoiser follow a reference video. The reference is converted to
    control images, whose sides are those of stage 1's video divided by `downscale`.
    """

    name: str
    path: Path
    stages: tuple[str, ...]  # the stages that apply it
    control: str | None
    downscale: int
    fault: str | None  # why the LoRA cannot be used, or None
    # "distilled" or "in-context" if the file's name suggests that kind of LoRA, and no field says which stages it is for.
    # Stage 2 does not apply such a LoRA.
    kind_by_name: str | None = None
    camera: str | None = None  # the camera move that it makes
    phrases: tuple[str, ...] = ()  # prompt phrases that ask for that move
    needs: tuple[str, ...] = ()  # the LoRAs that it was trained together with
    noise: str = BOTH  # which of two transformers it changes: one of NOISE_RANGES
    states_noise: bool = False  # its header or NAME.json states `noise`
    partner: str | None = None  # the other LoRA of a high/low-noise pair, if only the two names together reveal the pair
    skipped: tuple[str, ...] = ()  # the layers in its file that are not applied
    few_steps: int | None = None  # for a few-step LoRA: the number of unguided steps that its name states
    settings: Mapping[str, Any] = field(default_factory=dict[str, Any], compare=False)  # defaults of requests that name it
    origin: HubName | None = None  # its name on the hub, if it is from there; `path` may then hold only the header
    changing: str | None = None  # why its file seems to be still being copied, or None

    @property
    def component(self) -> str:
        """The first network that it changes."""
        return self.stages[0]

    def check_settled(self) -> None:
        """Raise LoraChangingError while its file is being copied."""
        if self.changing is not None:
            raise LoraChangingError(f"lora {self.name!r} cannot be used yet: {self.changing}", field="loras")

    def fetch(self) -> Path:
        """Return the file with the tensors. Raises CheckpointError."""
        return self.path if self.origin is None else self.origin.fetch([""])

    def use(self, scale: float = 1.0, *, of_two: bool = False) -> LoraUse:
        """Return the LoRA as a call names it. `of_two`: the model has two transformers."""
        self.check_settled()
        return LoraUse(self.name, scale, self.digest, self.noise if of_two else None)

    @property
    def digest(self) -> str:
        """Hash its target transformer, its file and the files beside it as they are now.

        For a LoRA on the Hub, hash name and commit.
        """
        if self.origin is not None:
            return hashlib.sha256(str(self.origin).encode()).hexdigest()[:DIGEST_DIGITS]
        files = (self.path, *map(self.path.with_name, sidecar_names(self.path.stem)))
        digests = (digest_of_file(file) for file in files if is_file(file))
        return hashlib.sha256("".join((self.noise, *digests)).encode()).hexdigest()[:DIGEST_DIGITS]


def describe_lora(file: Path, *, family: str, weights: Mapping[str, Shapes], read_layout: Callable[[Path], Layout]) -> LoraFile:
    """Describe a file. `weights` are the shapes that each component has, `read_layout` reads what the file changes.

    NAME.json beside NAME.safetensors overrides the header. What the name says of two transformers is left to `with_noise_range`.
    """
    changing = None
    try:
        beside = read_sidecars(file)
        settings = _read_settings(beside)
        metadata = _with_control(_read_fields(file, beside), file)
        fault = _error(metadata, family=family, components=weights)
        layout = Layout({}) if fault else read_layout(file)
    except CheckpointError as error:
        settings = {}
        metadata = {}
        layout = Layout({})
        fault = _redact_path(error, file)
        changing = fault if isinstance(error, FileChangingError) else None
    is_placed = not metadata.keys().isdisjoint(("component", "refines", "control"))
    kind_by_name = None if is_placed else stage_1_kind(file)
    wished = _wished_stages(metadata) if kind_by_name is None else LORA_STAGES[:1]
    misfits = {stage: find_shape_mismatch(layout.shapes, weights[stage]) for stage in wished if stage in weights}
    stages = tuple(stage for stage, reason in misfits.items() if reason is None)
    fault = fault or (None if stages else next(iter(misfits.values())))
    downscale = int(_downscale(metadata)) if fault is None else 1
    lora = LoraFile(file.stem, file, stages or wished, metadata.get("control"), downscale, fault, kind_by_name)
    noise = _stated_noise(metadata, layout)
    camera = metadata.get("camera", move_in_name(file.stem))
    if camera in CAMERA_MOVES and lora.control is None:
        lora = replace(lora, camera=camera, phrases=normalize_phrases(metadata.get("phrases", "").splitlines() or usual_phrases(camera)))
    return replace(
        lora,
        needs=tuple(filter(None, metadata.get("needs", "").split(LIST_SEPARATOR))),
        noise=noise or BOTH,
        states_noise=noise is not None,
        skipped=layout.skipped,
        few_steps=steps_in_name(file),
        settings=settings,
        changing=changing,
    )


def with_noise_range(lora: LoraFile, *, among: frozenset[str]) -> LoraFile:
    """Give a LoRA the transformer that its name stands for, unless it states one. `among` are the stems of all files, its own too."""
    guess = guess_noise_ranges(among)[lora.path.stem]
    return lora if lora.states_noise or guess.noise == BOTH else replace(lora, noise=guess.noise, partner=guess.partner)


def _read_fields(file: Path, beside: Mapping[str, Any]) -> dict[str, str]:
    """Return the fields of the header, and over them those of NAME.json."""
    if (noise := beside.get("transformer", BOTH)) not in NOISE_RANGES:
        raise CheckpointError(f"its transformer is {str(noise)[:40]}; write one of {', '.join(NOISE_RANGES)}")
    header = {key: value for key, value in read_metadata(file).items() if key != "refines" or "component" not in beside}
    return header | {key: str(beside[key]) for key in SIDECAR_FIELDS if key in beside}


def _wished_stages(metadata: Mapping[str, str]) -> tuple[str, ...]:
    """Return the stages that a LoRA is meant for. Without metadata it is for all, since stage 2 produces the final frames."""
    component = metadata.get("component", BOTH)
    if component not in (BOTH, LORA_STAGES[0]):
        return (component,)
    refines = BOOLEAN_WORDS.get(metadata.get("refines", "").lower(), component == BOTH)
    return LORA_STAGES if refines and "control" not in metadata else LORA_STAGES[:1]


def _stated_noise(metadata: Mapping[str, str], layout: Layout) -> str | None:
    if metadata.get("transformer") in NOISE_RANGES:
        return metadata["transformer"]
    return "low" if any(SECOND_TRANSFORMER.search(layer.name) for layer in layout.layers.values()) else None


def _read_settings(beside: Mapping[str, Any]) -> dict[str, Any]:
    try:
        settings = Settings.model_validate(beside)
        check_sigmas(settings.sigmas or (1.0, 0.0))
    except ValidationError as error:
        first = error.errors()[0]
        raise CheckpointError(
            f"its JSON file has {first['loc'][0]} {str(first['input'])[:40]}: {first['msg'].removeprefix('Value error, ')}"
        ) from error
    except InvalidRequestError as error:
        raise CheckpointError(f"in its JSON file, {error.message}") from error
    return settings.model_dump(exclude_none=True)


def stamp_of(file: Path) -> object:
    """Return a stamp that changes when a LoRA's file or one beside it does. Every request calls this, so no content is read."""
    folder, name = os.path.split(file)
    stamps: list[tuple[int, int]] = []
    for each in (name, *sidecar_names(file.stem)):
        with suppress(OSError):
            status = os.stat(f"{folder or os.curdir}/{each}")  # noqa: PTH116 - a Path takes longer to make than this call
            stamps.append((status.st_size, status.st_mtime_ns))
    return stamps


@contextmanager
def lora_errors(lora: LoraFile) -> Iterator[None]:
    """Raise InvalidRequestError, naming the LoRA, for an error that shows only when its tensors are read."""
    try:
        yield
    except CheckpointError as error:
        fault = _redact_path(error, lora.path if lora.origin is None else lora.origin.local_path)
        kind = LoraChangingError if isinstance(error, FileChangingError) else InvalidRequestError
        raise kind(f"lora {lora.name!r} cannot be used: {fault}, or send the request without it", field="loras") from error


def _redact_path(error: CheckpointError, file: Path) -> str:
    """Return the message for clients, who must not see the server's folders."""
    return error.message.replace(str(file), "its file")


def changeable_layers(weights: Shapes) -> Shapes:
    """Return the shapes of the weights that a LoRA can change, by module: those of linear layers and convolutions."""
    return {key.removesuffix(".weight"): shape for key, shape in weights.items() if key.endswith(".weight") and len(shape) > 1}


def by_control(name: str, lora: LoraFile) -> dict[str, LoraFile]:
    """Return a LoRA by its name, or one for several controls by the name of each. A trained one keeps the name of its version."""
    if lora.fault is not None or lora.control is None or LIST_SEPARATOR not in lora.control:
        return {name: lora}
    return {
        control: replace(lora, name=control if lora.name == name else lora.name, control=control)
        for control in lora.control.split(LIST_SEPARATOR)
    }


def _error(metadata: Mapping[str, str], *, family: str, components: Mapping[str, Shapes]) -> str | None:
    """Return why the metadata makes the file unusable, or None."""
    component = _wished_stages(metadata)[0]
    control = metadata.get("control")
    if component not in components:
        return f"it changes {component}, which takes no LoRAs; write {' or '.join(components)} as its component, or none"
    if metadata.get("refines", "no").lower() not in BOOLEAN_WORDS:
        return f"its refines is {metadata['refines'][:40]}; write true or false"
    if (made_for := metadata.get("family", family)) != family:
        return f"it was made for family {made_for}"
    if control is not None and (unknown := [name for name in control.split(LIST_SEPARATOR) if name not in CONTROL_NAMES]):
        return f"its control is {unknown[0]}; the controls are {', '.join(CONTROL_NAMES)}"
    if control is not None and component != "denoiser":
        return f"it takes a reference video, and changes {component}; only stage 1 looks at one"
    if metadata.get("camera", "static") not in CAMERA_MOVES:
        return f"its camera is {metadata['camera']}; the moves are {', '.join(CAMERA_MOVES)}"
    if _downscale(metadata) not in ("1", "2", "4"):
        return f"its downscale is {_downscale(metadata)}; it must be 1, 2 or 4"
    return None


def _with_control(metadata: dict[str, str], file: Path) -> dict[str, str]:
    """Add the control of LTX-2's own in-context LoRAs, whose header has only the factor: their references already show what to follow.

    One of them is for tracks, and says so in its name.
    """
    control = "tracks" if MOTION_TRACK in file.stem.lower() else "video"
    return {"control": control, **metadata} if REFERENCE_FACTOR in metadata else metadata


def _downscale(metadata: Mapping[str, str]) -> str:
    return metadata.get("downscale", metadata.get(REFERENCE_FACTOR, "1")).removesuffix(".0")
