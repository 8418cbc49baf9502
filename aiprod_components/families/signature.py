"""Describe what the `__call__` of a diffusers pipeline takes, for a model on the generic path.

The description is plain data, so requests are validated and planned without torch. `architectures/generic/` makes it,
and `pipelines/generic.py` turns it into request fields.
"""

from dataclasses import dataclass
from typing import Literal

Scalar = bool | int | float | str
Kind = Literal["bool", "int", "float", "str"]


@dataclass(frozen=True)
class Parameter:
    """A parameter that takes a number, a text or a switch, or with `is_list` a list of them.

    `is_inherited`: a subclass passes it on in `**kwargs`, and so may have another default for it.
    """

    name: str
    kind: Kind
    is_list: bool = False
    default: Scalar | tuple[Scalar, ...] | None = None
    is_required: bool = False
    is_inherited: bool = False
    choices: tuple[Scalar, ...] = ()
    description: str = ""


@dataclass(frozen=True)
class MediaParameter:
    """A parameter that takes images or a video, with the request field that fills it."""

    name: str
    field: str
    is_required: bool = False


@dataclass(frozen=True)
class Signature:
    """The parameters of the pipeline class `title`.

    - `settings`: those that become request fields of their own.
    - `common`: the names of those that every request fills, such as `prompt`, `height` and `generator`.
    - `length`, `rate`: those for the number of frames and for the frame rate, if it has any.
    - `unfilled_media`: the names of those for images or videos that no field fills.
    """

    title: str
    settings: tuple[Parameter, ...] = ()
    media: tuple[MediaParameter, ...] = ()
    common: tuple[str, ...] = ()
    length: Parameter | None = None
    rate: Parameter | None = None
    unfilled_media: tuple[str, ...] = ()

    def filled_by(self, field: str) -> list[MediaParameter]:
        """Return the parameters that a media field fills. The items of `reference_videos` fill one each."""
        return [each for each in self.media if each.field == field]
