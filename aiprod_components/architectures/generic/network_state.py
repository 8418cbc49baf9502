"""Undo what a pipeline's call changes in its networks, which all requests share.

That covers each module's attributes, config, attention processor, layers, hooks and dtype. Weights are not copied,
so values that are written into them in place stay.
"""

from collections import OrderedDict
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from typing import Any

from diffusers.hooks.hooks import HookRegistry
from torch import nn

Undo = Callable[[], None]
SETTINGS_OBJECTS = ("config", "processor")  # a module's attributes whose own attributes are restored too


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
    # A registry rewrites `forward` itself. Group offloading removes some of its hooks in the first pass, and they must not return.
    yield _save_attributes(module, except_for=() if registry is None else ("forward",))
    for name in SETTINGS_OBJECTS:
        if hasattr(attributes.get(name), "__dict__"):
            yield _save_attributes(attributes[name])


def _save_registry(registry: HookRegistry) -> Undo:
    """Return a function that removes the hooks of diffusers which are added from now on."""
    known = set(registry.hooks)

    def undo() -> None:
        for name in [name for name in reversed(registry.hooks) if name not in known]:
            registry.remove_hook(name, recurse=False)

    return undo


def _save_attributes(owner: object, *, except_for: Collection[str] = ()) -> Undo:
    """Return a function that restores an object's attributes, and the items of its dicts, lists and sets.

    PyTorch has a module's layers, parameters, buffers and hooks in such dicts. They are refilled, since hooks' handles refer to them.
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
