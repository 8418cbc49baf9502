"""Describe a LoRA file: what it changes, what it is for, and whether it fits its family. Only headers are read."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from aiprod_components.errors import CheckpointError, InvalidRequestError
from aiprod_components.families.cameras import MOVES, move_in_name, searchable, usual_phrases
from aiprod_components.media.controls import KNOWN
from aiprod_components.models.lora_headers import misfit, read_metadata
from aiprod_components.text_files import read_json

REFERENCE_FACTOR = "reference_downscale_factor"  # LTX-2's name for `downscale`
COMPONENTS = ("denoiser", "refiner")  # the networks that take LoRAs; a file that names none is for the first

BESIDE = ("component", "control", "downscale", "camera")  # the fields of a header that NAME.json can have instead

MOTION_TRACK = "motion-track"
SEVERAL = "+"  # between the controls of a LoRA for several, and between those that it needs

Shapes = Mapping[str, tuple[int, ...]]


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


def describe_lora(file: Path, *, family: str, weights: Mapping[str, Shapes], read_shapes: Callable[[Path], Shapes]) -> LoraFile:
    """Describe a file. `weights` are the shapes that each component has, `read_shapes` reads those that the file changes.

    Fields that the header leaves out are read from NAME.json beside NAME.safetensors.
    """
    try:
        metadata = _with_control({**_read_beside(file), **read_metadata(file)}, file)
        fault = _fault(metadata, family=family, components=weights) or misfit(read_shapes(file), weights[_component(metadata)])
    except CheckpointError as error:
        metadata, fault = {}, _redact_path(error, file)
    downscale = int(_downscale(metadata)) if fault is None else 1
    lora = LoraFile(file.stem, file, _component(metadata), metadata.get("control"), downscale, fault, metadata.get("refines") == "yes")
    camera = metadata.get("camera", move_in_name(file.stem))
    if camera in MOVES and lora.control is None:
        lora = replace(lora, camera=camera, phrases=searchable(metadata.get("phrases", "").splitlines() or usual_phrases(camera)))
    return replace(lora, needs=tuple(filter(None, metadata.get("needs", "").split(SEVERAL))))


@contextmanager
def lora_errors(lora: LoraFile) -> Iterator[None]:
    """Raise InvalidRequestError, naming the LoRA, for a fault that shows only when its factors are read."""
    try:
        yield
    except CheckpointError as error:
        fault = _redact_path(error, lora.path)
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


def _read_beside(file: Path) -> dict[str, str]:
    """Read our fields from NAME.json, which may also hold PEFT's config."""
    beside = file.with_suffix(".json")
    fields = read_json(beside, refuse=CheckpointError) if beside.is_file() else {}
    return {key: str(fields[key]) for key in BESIDE if isinstance(fields, dict) and key in fields}
