"""List the attention backends that the option `attention` can name. Planning reads this table, so nothing here imports torch."""

from dataclasses import dataclass

from aiprod_components.errors import ConfigError

# The description of the option `attention` in the config reference.
ATTENTION_DESCRIPTION = (
    "The attention backend: native (PyTorch's own), flash3, flash4, flash, xformers, sage (quantizes to 8 bits), or auto. "
    "auto times the installed backends at startup and takes the fastest, but never sage."
)


@dataclass(frozen=True)
class Backend:
    """Describes an attention backend."""

    name: str  # the backend's name in diffusers
    package: str  # what to install, as error messages name it
    module: str  # the Python module to import
    float32: bool = False  # whether it also supports FP32
    lossy: bool = False  # whether it quantizes its inputs; `auto` never chooses such a backend


NATIVE = "native"
FLASH4 = "flash4"
# The backends, by their value of the option `attention`. Among backends that are about equally fast, `auto` takes the
# first. Diffusers' `*_hub` backends are left out, since they download code.
ATTENTIONS = {
    NATIVE: Backend("native", "torch", "torch", float32=True),
    "flash3": Backend("_flash_3", "flash-attn-3", "flash_attn_interface"),
    # Diffusers has no backend for FlashAttention 4. So diffusers is told "native", and `hf/flash4.py` intercepts the calls.
    FLASH4: Backend("native", "flash-attn-4", "flash_attn.cute"),
    "flash": Backend("flash", "flash-attn", "flash_attn"),
    "xformers": Backend("xformers", "xformers", "xformers", float32=True),
    "sage": Backend("sage", "sageattention 2.1.1 or later", "sageattention", lossy=True),
}


def check_precision(attention: str, precision: str) -> None:
    """Raise ConfigError where the named backend cannot compute in this precision."""
    if precision == "float32" and attention in ATTENTIONS and not ATTENTIONS[attention].float32:
        raise ConfigError(f"attention {attention} computes in half precision only; with precision: float32 leave it out")
