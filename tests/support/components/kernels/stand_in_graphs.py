"""Stand in for CUDA graphs on the CPU. No GPU is here, so this cannot show that CUDA captures or replays a kernel.

Like a real graph it repeats the recorded operations on the same memory, and none of the Python around them.
A capture leaves no results, and fails where a GPU would have to hand numbers to its host.
"""

from contextlib import contextmanager

import torch
from torch import Tensor
from torch.overrides import TorchFunctionMode
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves

from aiprod_components.kernels.graphs import POOLS

READING = {"item", "_local_scalar_dense", "is_nonzero", "equal", "allclose", "nonzero", "masked_select", "unique", "_unique2"}
TO_HOST = {Tensor.cpu, Tensor.tolist, Tensor.numpy}
FROM_HOST = {torch.tensor, torch.from_numpy, Tensor.new_tensor}
REFUSAL = "operation not permitted when stream is capturing"


def tensors_in(value):
    return [leaf for leaf in tree_leaves(value) if isinstance(leaf, Tensor)]


def addresses_of(tensors):
    return {tensor.untyped_storage().data_ptr() for tensor in tensors}


class NoCopies(TorchFunctionMode):
    def __torch_function__(self, func, types, args=(), kwargs=None):
        if func in TO_HOST | FROM_HOST:
            raise RuntimeError(f"{REFUSAL}: {func.__name__}")
        return func(*args, **(kwargs or {}))


class StandInGraph(TorchDispatchMode):
    def __init__(self):
        super().__init__()
        self._operations = []
        self._written = set()
        self._made = []

    @classmethod
    def _should_skip_dynamo(cls):
        return False

    def __torch_dispatch__(self, func, types, args=(), kwargs=None):
        kwargs = kwargs or {}
        name = func.__name__.partition(".")[0]
        given = tensors_in((args, kwargs))
        is_of_host = all(each.ndim == 0 for each in given) and not addresses_of(given) & self._written
        is_masked = name == "index" and any(each.dtype == torch.bool for each in tensors_in(args[1]))
        if func.namespace == "c10d" or is_masked or (name in READING and not is_of_host):
            raise RuntimeError(f"{REFUSAL}: {name}")
        made = func(*args, **kwargs)
        old = addresses_of(given)
        new = [each if each.untyped_storage().data_ptr() not in old else None for each in tensors_in(made)]
        if func._schema.is_mutable or any(each is not None for each in new):
            self._operations.append((func, args, kwargs, new))
            self._written |= addresses_of(tensors_in(made))
            self._made += tensors_in(made)
        return made

    def spoil(self):
        """Overwrite all that the capture has computed, since a real one computes nothing."""
        for tensor in self._made:
            tensor.fill_(torch.nan if tensor.is_floating_point() else 0)

    def replay(self):
        for func, args, kwargs, new in self._operations:
            for target, result in zip(new, tensors_in(func(*args, **kwargs)), strict=True):
                if target is not None:
                    target.copy_(result)


class StandInPool:
    nbytes = 0

    def __init__(self, device):
        pass

    @contextmanager
    def capturing(self):
        graph = StandInGraph()
        with NoCopies(), graph:
            yield graph.replay
        graph.spoil()


def with_stand_in(factory, device):
    """Make a rank's shared object in a process that has the stand-in from now on."""
    POOLS["cpu"] = StandInPool
    return factory(device)


class BrokenPool(StandInPool):
    def capturing(self):
        raise RuntimeError(REFUSAL)


def with_broken_pool(factory, device):
    POOLS["cpu"] = BrokenPool
    return factory(device)
