"""What all model families have in common."""

from pkgutil import resolve_name
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from aiprod_components.families.base import Family


def make_family(
    name: str,
    *,
    weights: str | None = None,
    loras: str | None = None,
    prompt_enhancer: str | None = None,
    depth_estimator: str | None = None,
    pose_estimator: str | None = None,
    reward: str | None = None,
    watermark: str | None = None,
    **options: Any,
) -> "Family":
    """Make a family. This is a released name of `architectures.make_family`."""
    # By name, since the architectures are built on this package.
    make = resolve_name("aiprod_components.architectures:make_family")
    return make(
        name,
        weights=weights,
        loras=loras,
        prompt_enhancer=prompt_enhancer,
        depth_estimator=depth_estimator,
        pose_estimator=pose_estimator,
        reward=reward,
        watermark=watermark,
        **options,
    )
