"""field `camera` and the prompt -> the LoRA that moves the camera"""

from collections.abc import Sequence

from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.families.cameras import MOVES, spaced
from aiprod_components.families.loras import LoraFile

CAMERAS = ("auto", "none", *MOVES)


def cameras_of(family: Family) -> dict[str, LoraFile]:
    """Return the family's LoRA of each move that it has one for, with all that it needs."""
    usable = {name: lora for name, lora in family.loras.items() if lora.fault is None and lora.control is None}
    found = {lora.camera: lora for lora in usable.values() if usable.keys() >= set(lora.needs)}
    return {move: found[move] for move in MOVES if move in found}


def choose_camera(camera: str, *, prompt: str, named: Sequence[LoraFile], family: Family) -> LoraFile | None:
    """Return the LoRA that a request needs beside those that it has `named`. Raises InvalidRequestError for a move that cannot be made."""
    if moving := [lora for lora in named if lora.camera]:
        if camera in MOVES and (own := next((lora for lora in moving if lora.camera != camera), None)):
            raise InvalidRequestError(f"camera is {camera}, and lora {own.name!r} makes {own.camera}; leave one out", field="camera")
        return None
    loras = cameras_of(family)
    if camera == "auto":
        # A move counts before a camera that stands still; then the longest phrase, since a shorter one may be a part of it.
        text = spaced(prompt)
        said = [(move != "static", len(phrase), move) for move, lora in loras.items() for phrase in lora.phrases if phrase in text]
        return loras[max(said)[-1]] if said else None
    if camera in MOVES and camera not in loras:
        way_out = f"there is {', '.join(loras)}" if loras else "leave it out, and describe the move in the prompt"
        raise InvalidRequestError(f"camera {camera} needs a LoRA that {family.name} does not have; {way_out}", field="camera")
    return loras.get(camera)
