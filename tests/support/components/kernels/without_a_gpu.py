"""Run Triton without a GPU, each way in a process of its own: in its interpreter, or up to the machine code for a GPU."""

import os
from types import SimpleNamespace

import torch

from aiprod_components.kernels import fused
from aiprod_components.kernels.fused import all_kernels
from aiprod_components.models.aiprod_v2.backbone import Context, HybridBackbone, Tokens
from aiprod_components.models.configs import BackboneConfig

CPU = torch.device("cpu")
META = torch.device("meta")


def interpret():
    os.environ["TRITON_INTERPRET"] = "1"  # before Triton is imported
    fused.TRITON_DEVICE_TYPES = (CPU.type,)
    from triton.runtime import interpreter

    def to_float8(builder, source, dtype, rounding):
        """Stand in for the interpreter's own rounding, which loses the carry into the exponent."""
        narrow = torch.from_numpy(source.data).to(torch.float8_e4m3fn)
        return interpreter.TensorHandle(narrow.view(torch.uint8).numpy(), dtype.scalar)

    interpreter.InterpreterBuilder.create_fp_to_fp = to_float8


def compile_for(capability):
    """Let every launch only compile, with a stand-in for CUDA's driver. Return the set that collects the machine code."""
    import triton
    from triton.backends.compiler import GPUTarget

    target = GPUTarget("cuda", capability, 32)
    driver = SimpleNamespace(get_current_target=lambda: target, get_current_device=lambda: capability, get_current_stream=lambda _: 0)
    triton.runtime.driver.set_active(driver)
    binaries = set()

    def launcher(kernel, grid):
        return lambda *args, **kwargs: binaries.add(kernel.warmup(*args, grid=grid, **kwargs).asm["cubin"])

    triton.JITFunction.__getitem__ = launcher
    return binaries


def interpreted_faults():
    interpret()
    return {name: kernel.find_error(CPU, torch.float32) for name, kernel in all_kernels().items()}


def variants_compiled(capability, dtype):
    """Return for each kernel how many binaries its trials make, and how many more they make at other sizes."""
    binaries = compile_for(capability)

    def compiled(kernel, *sizes):
        for tokens in sizes:
            for given in kernel.trials(CPU, dtype, tokens=tokens):
                kernel.triton(*given)
        return len(binaries)

    counts = {}
    for name, kernel in all_kernels().items():
        binaries.clear()
        first = compiled(kernel, 6)
        counts[name] = first, compiled(kernel, 2, 32) - first
    return counts


def interpreted_distance(model):
    """Return how far a small transformer on Triton's kernels is from diffusers' own."""
    interpret()
    torch.manual_seed(0)
    transformer, fuse_blocks, arguments = MODELS[model](heads=3, head=12)
    given = arguments(frames=2)
    with torch.no_grad():
        for weight in transformer.parameters():
            weight.add_(0.1 * torch.randn_like(weight))
        expected = transformer(**given)
        fuse_blocks(transformer)
        made = transformer(**given)
    assert all(kernel.works(CPU, torch.float32) for kernel in fused.KERNELS.values())
    return max(float((one - other).norm() / other.norm()) for one, other in zip(made, expected, strict=True))


def backbone_errors() -> list[float]:
    """Compare a fused backbone with the plain one, for each size of group. Its widths are no powers of two, and it has two guides."""
    interpret()
    torch.manual_seed(0)
    config = BackboneConfig(latent_channels=4, width=36, heads=3, attention_blocks=1, convolution_blocks=1)
    backbone = HybridBackbone(config).requires_grad_(False)
    for weight in backbone.parameters():
        weight.normal_(std=0.2)
    context = Context(torch.randn(2, 2, config.text_width), torch.ones(2, 2, dtype=torch.bool), torch.full((2, 3), 16.0))
    errors: list[float] = []
    for group in (1, 2, 6):
        levels = torch.rand(2, 6 // group).repeat_interleave(group, dim=1)
        given = torch.randn(2, 6, 4), levels, torch.rand(2, 6, 3), (2, 1, 2)
        plain = backbone(Tokens(*given), context)  # gradients are on
        with torch.no_grad():
            made = backbone(Tokens(*given, group=group), context)
        errors.append(float((made - plain).norm() / plain.norm()))
    return errors


def compiled_by_size(model, heads, capability):
    """Return how many binaries a transformer of true width has after each of three videos."""
    binaries = compile_for(capability)
    fused.TRITON_DEVICE_TYPES = (META.type,)
    fused.Kernel.works = lambda *_: True  # the meta device has no numbers to check
    torch.set_default_dtype(torch.bfloat16)
    with META, torch.no_grad():
        transformer, fuse_blocks, arguments = MODELS[model](heads=heads, head=128)
        fuse_blocks(transformer)
        counts = []
        for frames in (2, 7, 16):
            transformer(**arguments(frames=frames) | {"timestep": torch.ones(2)})
            counts.append(len(binaries))
    return counts


def _timesteps(frames):
    """Return those of two videos with frames of two tokens, whose first frame is given."""
    return torch.tensor([[500.0], [900.0]]) * (torch.arange(2 * frames) >= 2)


def _wan(*, heads, head):
    from diffusers import WanTransformer3DModel

    from aiprod_components.architectures.diffusers.wan_blocks import fuse_blocks

    def arguments(*, frames):
        tensors = {"hidden_states": torch.randn(2, 16, frames, 2, 4), "encoder_hidden_states": torch.randn(2, 3, 8)}
        return tensors | {"timestep": _timesteps(frames), "return_dict": False}

    sizes = {"num_attention_heads": heads, "attention_head_dim": head, "ffn_dim": 8, "text_dim": 8}
    return WanTransformer3DModel(num_layers=1, **sizes), fuse_blocks, arguments


def _ltx2(*, heads, head):
    from diffusers import LTX2VideoTransformer3DModel

    from aiprod_components.architectures.ltx2.blocks import fuse_blocks

    def arguments(*, frames):
        return {
            "hidden_states": torch.randn(2, 2 * frames, 128),
            "audio_hidden_states": torch.randn(2, frames, 128),
            "encoder_hidden_states": torch.randn(2, 3, 8),
            "audio_encoder_hidden_states": torch.randn(2, 3, 8),
            "timestep": _timesteps(frames),
            **dict.fromkeys(("audio_timestep", "sigma"), torch.tensor([500.0, 900.0])),
            **dict.fromkeys(("num_frames", "audio_num_frames"), frames),
            "height": 1,
            "width": 2,
            "return_dict": False,
        }

    config = {"num_layers": 1, "caption_channels": 8, "rope_type": "split"}
    for prefix, width in (("", head), ("audio_", head // 2)):
        own = {"num_attention_heads": heads, "attention_head_dim": width, "cross_attention_dim": heads * width}
        config |= {prefix + name: value for name, value in (own | {"gated_attn": True, "cross_attn_mod": True}).items()}
    return LTX2VideoTransformer3DModel(**config), fuse_blocks, arguments


def _h3(*, heads, head):
    from diffusers import MiniMaxH3Transformer3DModel

    from aiprod_components.architectures.modular.h3_blocks import SPEEDUPS

    def arguments(*, frames):
        """Return those of three words, a token of sound for each frame, and two of video. The first frame is given."""
        text, audio, video = torch.arange(3 + 3 * frames).split([3, frames, 2 * frames])
        return {
            "hidden_states": torch.randn(2, 2 * frames, 96),
            "audio_hidden_states": torch.randn(2, frames, 32),
            "encoder_hidden_states": torch.randn(2, 3, 8),
            "timestep": torch.tensor([0.3, 1.0]),
            "timestep_indices": torch.tensor([0] * (3 + frames) + [1] * 2 + [0] * (2 * frames - 2)),
            "token_tags": torch.tensor([1] * 3 + [2] * frames + [0] * 2 * frames),
            "position_ids": 9 * torch.rand(3 + 3 * frames, 3),
            "text_indices": text,
            "audio_indices": audio,
            "video_indices": video,
            "return_dict": False,
        }

    width = 3 * heads * head // 4
    sizes = {"num_attention_heads": heads, "attention_head_dim": head, "hidden_size": width, "ffn_dim": 8 * width // 3}
    config = sizes | {"rope_freq_dim": head // 8, "text_dim": 8, "time_embed_hidden_dim": 8, "time_embed_dim": 8}
    return MiniMaxH3Transformer3DModel(num_layers=1, num_refiner_layers=1, **config), SPEEDUPS.fuse_blocks, arguments


MODELS = {"wan": _wan, "ltx2": _ltx2, "h3": _h3}
