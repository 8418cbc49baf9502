"""Restore a pipeline's networks after each call, so that one request's changes do not affect the next request.

This restores each module's attributes, config, attention processor, layers, hooks and dtype. Weights are not copied,
so in-place changes to their values are not undone.
"""

from collections import OrderedDict
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from typing import Any

from diffusers.hooks.hooks import HookRegistry
from torch import nn

Undo = Callable[[], None]
SETTINGS_OBJECTS = ("config", "processor")  # the contents of `module.config` and `module.processor` are restored too


@contextmanager
def restoring(network: nn.Module, *, is_offloaded: bool) -> Iterator[None]:
    """Restore a network when the block ends, also after an error."""
    undos = [undo for module in network.modules() for undo in _save_module(module)]
    undos += [_save_weight(weight, is_offloaded=is_offloaded) for weight in network.parameters()]
    try:
        yield
    finally:
        for undo in undos:
            undo()


def _save_module(module: nn.Module) -> Iterator[Undo]:
    attributes: dict[str, Any] = vars(module)
    registry = next((each for each in attributes.values() if isinstance(each, HookRegistry)), None)
    if registry is not None:
        yield _save_registry(registry)
    # diffusers' `HookRegistry` manages `forward`. Restoring it would bring back hooks that group offloading removes in its first pass.
    yield _save_attributes(module, except_for=() if registry is None else ("forward",))
    for name in SETTINGS_OBJECTS:
        if hasattr(attributes.get(name), "__dict__"):
            yield _save_attributes(attributes[name])


def _save_registry(registry: HookRegistry) -> Undo:
    """Return a function that removes every hook that is added to the registry after this call."""
    known = set(registry.hooks)

    def undo() -> None:
        for name in [name for name in reversed(registry.hooks) if name not in known]:
            registry.remove_hook(name, recurse=False)

    return undo


def _save_attributes(owner: object, *, except_for: Collection[str] = ()) -> Undo:
    """Return a function that restores an object's attributes, and the items of its dicts, lists and sets.

    PyTorch stores layers, parameters, buffers and hooks in such dicts. They are restored in place, since hook handles point to them.
    """
    attributes: dict[str, Any] = vars(owner)
    saved = {name: value for name, value in attributes.items() if name not in except_for}
    contents = [(value, items) for value in saved.values() if (items := _items_of(value)) is not None]

    def undo() -> None:
        for name in attributes.keys() - saved.keys() - set(except_for):
            del attributes[name]
        attributes.update(saved)
        for container, items in contents:
            refill = container.extend if hasattr(container, "extend") else container.update
            container.clear()
            refill(items)

    return undo


def _items_of(value: Any) -> list[Any] | None:
    """Return the items of a plain container, or None for any other value. A subclass may be frozen, as diffusers' config is."""
    if type(value) in (dict, OrderedDict):
        return list(value.items())
    return list(value) if type(value) in (list, set) else None


def _save_weight(weight: nn.Parameter, *, is_offloaded: bool) -> Undo:
    """Return a function that gives a weight its own data back after a cast."""
    dtype = weight.dtype
    # Offloading replaces the data in every pass, so holding it would double the weights in RAM.
    data = None if is_offloaded else weight.data

    def undo() -> None:
        weight.data = weight.data.to(dtype) if data is None else data

    return undo
