"""Pair a small PyTorch function (its "plain" form) with a fused Triton kernel, and call the kernel wherever it works.

The plain form runs instead in any of these cases: on a CPU, with gradients enabled, under `torch.compile`, or if the
kernel fails its check. The check compares both forms on trial inputs. It runs at the first call for each device and
dtype. A replica makes that call while it warms up.
"""

import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cached_property, partial
from importlib import import_module
from pathlib import Path
from pkgutil import iter_modules, resolve_name
from typing import Any

import torch
from torch import Tensor

from aiprod_components.devices.out_of_memory import is_out_of_memory

logger = logging.getLogger(__name__)

DrawRandom = Callable[..., Tensor]  # returns random numbers of the given sizes, on the device and in the dtype being checked
Trial = Callable[[DrawRandom, int], tuple[Any, ...]]  # builds a kernel's test arguments from a `DrawRandom` and a number of tokens

TRITON_DEVICE_TYPES = ("cuda",)  # device types on which Triton is used
MIN_COMPUTE_CAPABILITY = 7  # minimum compute capability, as in PyTorch's compiler; a GTX 1070 has 6.1
TRIAL_TOKENS = 6  # tokens in the inputs of a check
TOLERANCE_IN_EPSILONS = 4  # the check's tolerance; above 1, because the plain form rounds after each operation
MIN_TOLERANCE = 1e-5  # the order of the terms changes an FP32 sum by about this much

# Set by a rehearsal, which counts work on the meta device. The hook receives a call of a plain form, runs it, and
# counts it as one GPU kernel, as the Triton form would be.
kernel_count_hook: ContextVar[Callable[[partial[Any]], Any] | None] = ContextVar("kernel_count_hook", default=None)
_is_plain = ContextVar("is_plain", default=False)  # True inside `plain_forms`, which turns the Triton kernels off


class Kernel[**P, R]:
    """Calls the Triton form if it works for the device and dtype of the first argument, and otherwise the plain form.

    `module` names the module of this package that has the Triton form, under the same name as `plain`.
    `trials` build the inputs for the check. There is one trial for each variant of the kernel.
    """

    def __init__(self, plain: Callable[P, R], *, module: str, trials: Sequence[Trial]) -> None:
        self.name = plain.__name__
        self.plain = plain
        self._module = module
        self.variants = trials
        self._works: dict[tuple[torch.device, torch.dtype], bool] = {}

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R:
        if torch.compiler.is_compiling() or torch.is_grad_enabled() or _is_plain.get():  # the compiler fuses the plain form itself
            return self.plain(*args, **kwargs)
        x: Any = args[0]
        if x.is_meta and (count := kernel_count_hook.get()) is not None:
            return count(partial(self.plain, *args, **kwargs))
        if x.device.type in TRITON_DEVICE_TYPES and self.works(x.device, x.dtype):
            return self.triton(*args, **kwargs)
        return self.plain(*args, **kwargs)

    def triton(self, *args: P.args, **kwargs: P.kwargs) -> R:
        """Call the Triton form. Raises ImportError if Triton is not installed."""
        with torch.cuda.device_of(args[0]):  # Triton launches on the current GPU
            return self._triton(*args, **kwargs)

    @cached_property
    def _triton(self) -> Callable[P, R]:
        return resolve_name(f"{__package__}.{self._module}:{self.name}")

    def trial(self, device: torch.device, dtype: torch.dtype, *, tokens: int = TRIAL_TOKENS) -> tuple[Any, ...]:
        """Return seeded arguments for checking or timing the kernel."""
        return next(self.trials(device, dtype, tokens=tokens))

    def trials(self, device: torch.device, dtype: torch.dtype, *, tokens: int = TRIAL_TOKENS) -> Iterator[tuple[Any, ...]]:
        """Yield seeded arguments for each variant of the kernel."""
        generator = torch.Generator().manual_seed(0)
        for trial in self.variants:
            yield trial(lambda *sizes: torch.randn(sizes, generator=generator).to(device, dtype), tokens)

    def works(self, device: torch.device, dtype: torch.dtype) -> bool:
        """Check the kernel once, and log one line if it fails."""
        if (device, dtype) not in self._works:
            error = self.find_error(device, dtype)
            if error is not None:
                logger.warning("kernel %s falls back to plain PyTorch on %s in %s: %s", self.name, device, dtype, error)
            self._works[device, dtype] = error is None
        return self._works[device, dtype]

    @torch.no_grad()
    def find_error(self, device: torch.device, dtype: torch.dtype) -> str | None:
        """Try the kernel beside its plain form, and return what is wrong with it."""
        try:
            if _is_too_old(device):
                return f"Triton needs a GPU of compute capability {MIN_COMPUTE_CAPABILITY}.0 or later"
            made = self._results(self.triton, device, dtype)
        except Exception as error:  # a compiler that fails raises whatever it likes
            if is_out_of_memory(error):
                raise
            return " ".join(f"{type(error).__name__}: {error}".split())[:300]
        for own, expected in zip(made, self._results(self.plain, device, dtype), strict=True):
            error = float((own.float() - expected.float()).norm() / expected.float().norm())
            if not error <= max(TOLERANCE_IN_EPSILONS * torch.finfo(dtype).eps, torch.finfo(own.dtype).eps / 2, MIN_TOLERANCE):
                return f"its result differs by {error:.2g}"
        return None

    def _results(self, form: Callable[..., Any], device: torch.device, dtype: torch.dtype) -> list[Tensor]:
        return [tensor for given in self.trials(device, dtype) for tensor in _tensors(form(*given))]


KERNELS: dict[str, Kernel[..., Any]] = {}  # those of the modules that have been imported


def all_kernels() -> dict[str, Kernel[..., Any]]:
    """Return the kernels of this package by name. Needs no Triton."""
    for module in iter_modules([str(Path(__file__).parent)]):
        if not module.name.startswith("triton_"):
            import_module(f"{__package__}.{module.name}")
    return dict(sorted(KERNELS.items()))


def fused[**P, R](module: str, trial: Trial, *variants: Trial) -> Callable[[Callable[P, R]], Kernel[P, R]]:
    """Declare a function as the plain form of the one with the same name in `module`, a file of this package."""

    def declare(plain: Callable[P, R]) -> Kernel[P, R]:
        assert plain.__name__ not in KERNELS, "checks and logs know a kernel by its name"
        KERNELS[plain.__name__] = kernel = Kernel(plain, module=module, trials=(trial, *variants))
        return kernel

    return declare


@contextmanager
def plain_forms(is_wanted: bool = True) -> Iterator[None]:
    """Run no Triton kernel inside, as the option `reference` asks."""
    token = _is_plain.set(is_wanted)
    try:
        yield
    finally:
        _is_plain.reset(token)


def _is_too_old(device: torch.device) -> bool:
    return device.type == "cuda" and torch.cuda.is_available() and torch.cuda.get_device_capability(device)[0] < MIN_COMPUTE_CAPABILITY


def _tensors(made: Any) -> tuple[Tensor, ...]:
    return (made,) if isinstance(made, Tensor) else tuple(made)
