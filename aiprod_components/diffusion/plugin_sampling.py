"""Run the samplers and guiders of plugins, and check what they return. A call names such a part as PLUGIN:NAME."""

from typing import Any, cast

import torch
from torch import Tensor

from aiprod_components.declarations import Sampler, load_code
from aiprod_components.diffusion.samplers import SAMPLERS, STOCHASTIC, Memory, Point, Query, Step
from aiprod_components.errors import PluginError
from aiprod_components.plugins import wrap_plugin_errors
from aiprod_components.plugins.entry_points import find_sampler, load_plugin


def start_sampler(name: str, x: Tensor, **arguments: Any) -> Step:
    """Start a step of a built-in sampler, or of a plugin's. `arguments` are those of the protocol `Sampler`."""
    if (sampler := find_sampler(name)) is None:
        return SAMPLERS[name](x, **arguments)
    return _checked_step(sampler, _title("sampler", name), x, arguments)


def adds_noise(name: str) -> bool:
    """Return whether a sampler draws fresh noise."""
    sampler = find_sampler(name)
    return name in STOCHASTIC if sampler is None else sampler.adds_noise


def _checked_step(sampler: Sampler, title: str, x: Tensor, arguments: dict[str, Any]) -> Step:
    with wrap_plugin_errors(title):
        step = load_code(sampler.code)(x, **arguments)
        velocity = None
        for _ in range(sampler.evaluations + 1):
            try:
                query = Query(*step.send(velocity))
            except StopIteration as end:
                if velocity is None or not isinstance(end.value, Point):
                    raise PluginError(f"{title} must yield a Query, and then return a Point") from None
                _check_like(end.value.x, x, title)
                _check_finite(end.value.x, title, given=(x, velocity))
                if not isinstance(cast(object, end.value.memory), Memory | None):
                    raise PluginError(f"{title} must remember a Memory, or None") from None
                return end.value
            _check_like(query.x, x, title)
            velocity = yield query
    raise PluginError(f"{title} asked the network more than its {sampler.evaluations} evaluations")


def run_guider(name: str, conditional: Tensor, unconditional: Tensor, *, scale: float, sigma: Tensor | None) -> Tensor:
    """Return a plugin's guided estimate of the clean latents."""
    plugin, _, guider = name.partition(":")
    title = _title("guider", name)
    with wrap_plugin_errors(title):
        guided = load_code(load_plugin(plugin).guiders[guider])(conditional, unconditional, scale=scale, sigma=sigma)
    _check_like(guided, conditional, title)
    _check_finite(guided, title, given=(conditional, unconditional))
    return guided


def _check_like(returned: object, latents: Tensor, title: str) -> None:
    if not isinstance(returned, Tensor) or returned.shape != latents.shape:
        found = f"the shape {list(returned.shape)}" if isinstance(returned, Tensor) else f"a {type(returned).__name__}"
        raise PluginError(f"{title} gave {found} instead of latents {list(latents.shape)}")
    if returned.dtype not in (latents.dtype, torch.float32):
        raise PluginError(f"{title} gave latents of {returned.dtype} instead of {latents.dtype}")


def _check_finite(returned: Tensor, title: str, *, given: tuple[Tensor, ...]) -> None:
    """Raise PluginError for NaN or infinite numbers, unless the plugin was given such. A rehearsal's tensors have no values."""
    if not returned.is_meta and not returned.isfinite().all() and all(each.isfinite().all() for each in given):
        raise PluginError(f"{title} gave infinite numbers or NaN", hint="take another, or have the operator correct the plugin")


def _title(kind: str, name: str) -> str:
    plugin, _, own = name.partition(":")
    return f"{kind} {own} of plugin {plugin}"
