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
    """A parameter that takes a number, a string or a boolean. With `is_list`, it takes a list of such values.

    `is_inherited`: a parent class declares it. The pipeline forwards it in `**kwargs`, and may override `default`.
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
    """The parameters of a pipeline's `__call__`. `title` is the name of the pipeline's class.

    - `settings`: parameters that each become a request field.
    - `common`: standard parameters that AIPROD sets for every request, such as `prompt`, `height` and `generator`.
    - `length`, `rate`: the parameters for the number of frames and the frame rate, or None.
    - `unfilled_media`: image or video parameters that no request field can set.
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
