"""Find the training objectives in the source, so that none goes without a check."""

import inspect
from importlib import import_module
from pkgutil import walk_packages
from typing import Protocol

from aiprod.training.objectives.base import Objective


def objectives_in(package):
    """Return the classes of a package that compute the loss of a step, or train into a folder."""
    names = [module.name for module in walk_packages(package.__path__, f"{package.__name__}.")]
    modules = [import_module(name) for name in names if not name.endswith("__main__")]
    classes = {each for module in modules for _, each in inspect.getmembers(module, inspect.isclass) if each.__module__ in names}
    return {each for each in classes - {Objective} if _is_objective(each)}


def _is_objective(candidate):
    def takes(name, parameter):
        method = getattr(candidate, name, None)
        return callable(method) and parameter in inspect.signature(method).parameters

    is_interface = Protocol in candidate.__bases__
    return issubclass(candidate, Objective) or (not is_interface and (takes("loss", "step") or takes("train", "folder")))
