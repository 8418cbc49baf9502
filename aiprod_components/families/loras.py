"""Describe a LoRA file: what it changes, what it is for, and whether it fits its family. Only headers are read."""

import hashlib
import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from pydantic import BaseModel, Field, ValidationError

from aiprod_components.calls.sampling import EVALUATIONS, OWN_SAMPLERS, LoraUse
from aiprod_components.diffusion.schedulers import check_sigmas
from aiprod_components.errors import CheckpointError, InvalidRequestError
from aiprod_components.families.cameras import MOVES, move_in_name, searchable, usual_phrases
from aiprod_components.families.fingerprint import sample_of_file
from aiprod_components.families.lora_names import noise_in_name, steps_in_name
from aiprod_components.families.ranges import FlowShift, NoiseLevel, Scale
from aiprod_components.hub import HubName
from aiprod_components.media.controls import KNOWN
from aiprod_components.models.lora_headers import Layout, Shapes, misfit, names_beside, read_beside, read_metadata

DISTILLED = "distilled"  # the LoRA for sampling in few steps
REFERENCE_FACTOR = "reference_downscale_factor"  # LTX-2's name for `downscale`
COMPONENTS = ("denoiser", "refiner")  # the networks that take LoRAs; a file that names none is for the first

BESIDE = ("component", "control", "downscale", "camera", "transformer")  # the fields of a header that NAME.json can have instead
NOISES = ("high", "low", "both")
DIGITS = 12  # of a digest

MOTION_TRACK = "motion-track"
SEVERAL = "+"  # between the controls of a LoRA for several, and between those that it needs


class Settings(BaseModel, allow_inf_nan=False):
    """The fields of requests whose defaults NAME.json can set."""

    num_inference_steps: int | None = Field(default=None, ge=1, le=100)
    sigmas: tuple[float, ...] | None = None
    guidance_scale: Scale | None = None
    guidance_scale_2: Scale | None = None
    flow_shift: FlowShift | None = None
    sampler: str | None = Field(default=None, pattern=f"^({'|'.join(dict.fromkeys((*OWN_SAMPLERS, *EVALUATIONS)))})$")
    boundary_ratio: NoiseLevel | None = None


@dataclass(frozen=True)
class LoraFile:
    """A LoRA of a family. `fault` says why it cannot be used (None: it can).

    With a `control` it makes the denoiser follow a reference video, which is seen through that control and is `downscale` times smaller
    than the draft.
    """

    name: str
    path: Path
    component: str
    control: str | None
    downscale: int
    fault: str | None
    refines: bool = False  # whether it changes stage 2 as well, whose network has the same layers
    camera: str | None = None  # the move that it makes
    phrases: tuple[str, ...] = ()  # by which a prompt asks for that move
    needs: tuple[str, ...] = ()  # names of the LoRAs that it was trained beside
    noise: str = "both"  # which of two transformers it changes: that for high noise, that for low noise, or both
    skipped: tuple[str, ...] = ()  # its layers that the network lacks
    few_steps: int | None = None  # that its name says it samples in, without guidance
    settings: Mapping[str, Any] = field(default_factory=dict[str, Any], compare=False)  # defaults of requests that name it
    origin: HubName | None = None  # its name on the hub; then `path` may hold only its header

    def fetch(self) -> Path:
        """Return the file with the tensors. Raises CheckpointError."""
        return self.path if self.origin is None else self.origin.fetch([""])

    def use(self, scale: float = 1.0) -> LoraUse:
        """Return the LoRA as a call names it."""
        return LoraUse(self.name, scale, self.digest)

    @property
    def digest(self) -> str:
        """A hash of its transformer, the file and those beside it as they are now; of one on the hub, of its name with the commit."""
        if self.origin is not None:
            return hashlib.sha256(str(self.origin).encode()).hexdigest()[:DIGITS]
        files = (self.path, *map(self.path.with_name, names_beside(self.path.stem)))
        samples = (sample_of_file(file) for file in files if file.is_file())
        return hashlib.sha256("".join((self.noise, *samples)).encode()).hexdigest()[:DIGITS]


def describe_lora(file: Path, *, family: str, weights: Mapping[str, Shapes], read_layout: Callable[[Path], Layout]) -> LoraFile:
    """Describe a file. `weights` are the shapes that each component has, `read_layout` reads what the file changes.

    Fields that the header leaves out are read from NAME.json beside NAME.safetensors.
    """
    try:
        beside = read_beside(file)
        settings = _read_settings(beside)
        if (noise := beside.get("transformer", "both")) not in NOISES:
            raise CheckpointError(f"its transformer is {str(noise)[:40]}; write one of {', '.join(NOISES)}")
        metadata = _with_control({key: str(beside[key]) for key in BESIDE if key in beside} | read_metadata(file), file)
        fault = _fault(metadata, family=family, components=weights)
        layout = Layout({}) if fault else read_layout(file)
        fault = fault or misfit(layout.shapes, weights[_component(metadata)])
    except CheckpointError as error:
        settings, metadata, layout, fault = {}, {}, Layout({}), _redact_path(error, file)
    downscale = int(_downscale(metadata)) if fault is None else 1
    lora = LoraFile(file.stem, file, _component(metadata), metadata.get("control"), downscale, fault, metadata.get("refines") == "yes")
    camera = metadata.get("camera", move_in_name(file.stem))
    if camera in MOVES and lora.control is None:
        lora = replace(lora, camera=camera, phrases=searchable(metadata.get("phrases", "").splitlines() or usual_phrases(camera)))
    return replace(
        lora,
        needs=tuple(filter(None, metadata.get("needs", "").split(SEVERAL))),
        noise=metadata["transformer"] if metadata.get("transformer") in NOISES else noise_in_name(file),
        skipped=layout.skipped,
        few_steps=steps_in_name(file),
        settings=settings,
    )


def _read_settings(beside: Mapping[str, Any]) -> dict[str, Any]:
    try:
        settings = Settings.model_validate(beside)
        check_sigmas(settings.sigmas or (1.0, 0.0))
    except ValidationError as error:
        first = error.errors()[0]
        raise CheckpointError(f"its JSON file has {first['loc'][0]} {str(first['input'])[:40]}: {first['msg']}") from error
    except InvalidRequestError as error:
        raise CheckpointError(f"in its JSON file, {error.message}") from error
    return settings.model_dump(exclude_none=True)


def stamp_of(file: Path) -> object:
    """Return what changes when a LoRA's file does, or one beside it. Every request asks, so nothing is read."""
    folder, name = os.path.split(file)
    stamps: list[tuple[int, int]] = []
    for each in (name, *names_beside(file.stem)):
        with suppress(OSError):
            status = os.stat(f"{folder or os.curdir}/{each}")  # noqa: PTH116 - a Path takes longer to make than this call
            stamps.append((status.st_size, status.st_mtime_ns))
    return stamps


@contextmanager
def lora_errors(lora: LoraFile) -> Iterator[None]:
    """Raise InvalidRequestError, naming the LoRA, for a fault that shows only when its factors are read."""
    try:
        yield
    except CheckpointError as error:
        fault = _redact_path(error, lora.path if lora.origin is None else lora.origin.place)
        raise InvalidRequestError(f"lora {lora.name!r} cannot be used: {fault}, or send the request without it", field="loras") from error


def _redact_path(error: CheckpointError, file: Path) -> str:
    """Return the message for clients, who must not see the server's folders."""
    return error.message.replace(str(file), "its file")


def layers_in(weights: Shapes) -> Shapes:
    """Return the shapes of the weights that a LoRA can change, by module: those of linear layers and convolutions."""
    return {key.removesuffix(".weight"): shape for key, shape in weights.items() if key.endswith(".weight") and len(shape) > 1}


def by_control(name: str, lora: LoraFile) -> dict[str, LoraFile]:
    """Return a LoRA by its name, or one for several controls by the name of each. A trained one keeps the name of its version."""
    if lora.fault is not None or lora.control is None or SEVERAL not in lora.control:
        return {name: lora}
    return {
        control: replace(lora, name=control if lora.name == name else lora.name, control=control) for control in lora.control.split(SEVERAL)
    }


def _component(metadata: Mapping[str, str]) -> str:
    return metadata.get("component", COMPONENTS[0])


def _fault(metadata: Mapping[str, str], *, family: str, components: Mapping[str, Shapes]) -> str | None:
    """Return why the metadata makes the file unusable, or None."""
    component, control = _component(metadata), metadata.get("control")
    if component not in components:
        return f"it changes {component}, which takes no LoRAs"
    if (made_for := metadata.get("family", family)) != family:
        return f"it was made for family {made_for}"
    if control is not None and (unknown := [name for name in control.split(SEVERAL) if name not in KNOWN]):
        return f"its control is {unknown[0]}; the controls are {', '.join(KNOWN)}"
    if control is not None and component != "denoiser":
        return f"it takes a reference video, and changes {component}; only stage 1 looks at one"
    if metadata.get("camera", "static") not in MOVES:
        return f"its camera is {metadata['camera']}; the moves are {', '.join(MOVES)}"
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
