"""Measure denoising steps of LTX-2 2.3 on a GPU, with random weights of full size; writes results/ltx2_step.json.

python -m benchmarks.gpu.ltx2_step [--repeats 5] [--peak-tflops 989]

The video has 121 frames of 1280 x 704. Measured are one step of the guided draft at half the size (four passes), of the distilled draft
(one pass) and of the refinement at full size (one pass). `stage` is AIPROD's denoiser or refiner with sampler and guidance; `network` is
diffusers' transformer alone, with PyTorch's attention and the same inputs. Weights are stored in bfloat16 or float8, and used in bfloat16.
The GPU needs about 48 GB; nothing is downloaded. `--tiny` runs a tiny network on the CPU, as a trial.
Utilisation counts the operations of whole passes, also where the stage shares blocks between two.
"""

import argparse
import json
import sys
from collections.abc import Callable, Iterator, Mapping
from copy import deepcopy
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn

from aiprod_components.architectures.hf.attention import choose_attention
from aiprod_components.architectures.hf.prepare import compile_blocks
from aiprod_components.architectures.hf.weights.conversion import Conversion
from aiprod_components.architectures.ltx2.denoiser import LTX2FlowStage
from aiprod_components.architectures.ltx2.family import AUDIO_RATE, DISTILLED_SIGMAS, REFINEMENT_SIGMAS, LTX2Family
from aiprod_components.architectures.ltx2.folder import VERSIONS
from aiprod_components.architectures.ltx2.options import LTX2Options
from aiprod_components.calls import Denoise, Guidance, Refine, Sampling
from aiprod_components.diffusion.schedulers import TokenShift
from aiprod_components.errors import CheckpointError
from aiprod_components.families.base import Chaining, Limits, SamplingDefaults
from aiprod_components.families.options import AUTO, FLOAT8
from aiprod_components.lora.files import weight_shapes
from aiprod_components.tensors import Latents, PromptEmbeds
from aiprod_components.values import LatentGrid, VideoShape
from benchmarks.gpu.ltx2_flops import Tokens, flops_of
from benchmarks.measuring import RESULTS, circumstances, medians

# Where 2.3's config differs from diffusers' defaults.
MODEL_23: dict[str, Any] = {
    **dict.fromkeys(("gated_attn", "audio_gated_attn", "cross_attn_mod", "audio_cross_attn_mod", "perturbed_attn"), True),
    "use_prompt_embeddings": False,
    "rope_type": "split",
}
TINY: dict[str, Any] = {
    "num_attention_heads": 4,
    "attention_head_dim": 16,
    "cross_attention_dim": 64,
    "num_layers": 2,
    "audio_num_attention_heads": 4,
    "audio_attention_head_dim": 8,
    "audio_cross_attention_dim": 32,
}
VIDEO, TINY_VIDEO = VideoShape(121, 704, 1280, 24.0), VideoShape(9, 128, 128, 24.0)
PROMPT_TOKENS = 1024
GUIDED = Guidance(scale=3.0, rescale=0.7, modality_scale=3.0, stg_scale=1.0)
# Part of the GPU's name -> dense bfloat16 TFLOP/s in NVIDIA's data sheets. The first match counts.
PEAKS = {
    "B200": 2250.0,
    "H200": 989.0,
    "H100 PCIe": 756.0,
    "H100 NVL": 835.0,
    "H100": 989.0,
    "A100": 312.0,
    "L40S": 362.0,
    "L4": 121.0,
    "RTX 4090": 165.2,
}


@dataclass(frozen=True)
class RandomLTX2(LTX2Family):
    """LTX-2 2.3 with a given transformer instead of a folder."""

    network: Any = None

    @property
    def transformer(self) -> str:
        return "transformer"

    def load(self, name: str, *, used_submodule: str | None = None, conversion: Conversion | None = None) -> nn.Module:
        return self.network

    def origin_of(self, name: str) -> str:
        raise CheckpointError("there is no VAE, and so no previews")

    def changeable_shapes(self, name: str) -> dict[str, tuple[int, ...]]:
        return weight_shapes(self.network)

    def statistics(self, name: str) -> tuple[Tensor, Tensor]:
        return torch.zeros(128), torch.ones(128)


@dataclass(frozen=True)
class Case:
    """A step to measure, and its floating-point operations."""

    name: str
    call: Denoise | Refine
    flops: int


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--repeats", type=int, default=5)
    parser.add_argument("--peak-tflops", type=float, help="peak of the GPU in dense bfloat16 (default: by its name)")
    parser.add_argument("--tiny", action="store_true")
    parser.add_argument("--out", type=Path, default=RESULTS / "ltx2_step.json")
    options = parser.parse_args(arguments)
    if not (options.tiny or torch.cuda.is_available()):
        sys.stderr.write("no CUDA device; run this on a GPU with 48 GB, or with --tiny as a trial\n")
        return 2
    device = torch.device("cpu" if options.tiny else "cuda")
    peak = options.peak_tflops or peak_of(device)
    rows = [row for precision in ("bfloat16", FLOAT8) for row in measure(precision, device, tiny=options.tiny, repeats=options.repeats)]
    for row in rows:
        row["utilisation"] = None if peak is None else row["tflop"] / row["seconds"] / peak
        used = "" if row["utilisation"] is None else f"  {100 * row['utilisation']:.0f} % of {peak:g} TFLOP/s"
        sys.stdout.write(f"{row['precision']:9} {row['step']:16} {row['what']:26} {row['seconds']:.4f} s{used}\n")
    result = {**circumstances("torch", "diffusers"), "card": card_of(device), "peak_tflops": peak, "repeats": options.repeats}
    options.out.parent.mkdir(parents=True, exist_ok=True)
    options.out.write_text(json.dumps({**result, "video": "tiny" if options.tiny else "1280x704x121", "steps": rows}, indent=2) + "\n")
    return 0


def measure(precision: str, device: torch.device, *, tiny: bool, repeats: int) -> Iterator[dict[str, Any]]:
    """Measure the stage and the network alone, then both compiled if the precision allows it."""
    network = drawn(blank({**MODEL_23, **(TINY if tiny else {})}), device)
    # Both networks have the same weights, since two copies would not fit.
    fused = deepcopy(network, {id(weight): weight for weight in network.parameters()})
    family = family_of(LTX2Options(precision=precision), fused)
    reference = family_of(LTX2Options(precision=precision, attention="native", reference=True), network)
    stage, plain = (LTX2FlowStage(each, transformer="transformer", device=device) for each in (family, reference))
    fastest = choose_attention(AUTO, device, dtype=family.dtype)
    cases = cases_of(family)
    for compiled in (False, True) if precision != FLOAT8 else (False,):
        if compiled:
            compile_blocks(network)
            compile_blocks(fused)
        for case in cases:
            for what, attention in (("stage", fastest), ("network", "native")):
                work = step_of(stage, case) if what == "stage" else passes_of(plain, network, case)
                seconds, memory = timed(work, device, repeats=repeats)
                yield {
                    "precision": precision,
                    "step": case.name,
                    "what": f"{what}{', compiled' if compiled else ''}",
                    "attention": attention,
                    "seconds": seconds,
                    "tflop": case.flops / 1e12,
                    "peak_memory_gb": memory,
                }


def timed(work: Callable[[], Any], device: torch.device, *, repeats: int) -> tuple[float, float | None]:
    """Return the median seconds, and the peak memory in gigabytes on a GPU."""

    def waited_for() -> None:
        with torch.inference_mode():
            work()
        if device.type == "cuda":
            torch.cuda.synchronize()

    if device.type == "cuda":
        torch.cuda.reset_peak_memory_stats()
    ((seconds, _),) = medians(waited_for, repeats=repeats)
    return seconds, torch.cuda.max_memory_allocated() / 1e9 if device.type == "cuda" else None


def step_of(stage: LTX2FlowStage, case: Case) -> Callable[[], Any]:
    state = stage.start(case.call)
    return partial(stage.step, [state])


def passes_of(stage: LTX2FlowStage, network: Any, case: Case) -> Callable[[], Any]:
    """Call the network alone with the inputs that the stage gives it in this step."""
    asked: list[dict[str, Any]] = []
    hook = network.register_forward_pre_hook(lambda _, args, given: asked.append(given), with_kwargs=True)
    step_of(stage, case)()
    hook.remove()
    return lambda: [network(**question) for question in asked]


def family_of(options: LTX2Options, network: Any) -> RandomLTX2:
    """Return what a step needs of the family."""
    layers = network.config["num_layers"]
    return RandomLTX2(
        name="ltx2",
        title="random",
        licence="none",
        grid=LatentGrid(time=8, space=32, channels=128, audio_rate=AUDIO_RATE),
        limits=Limits(max_frames=121, min_side=64, max_side=1280, max_pixels=1280 * 704, max_steps=1, max_prompt_bytes=0),
        sampling=SamplingDefaults(1, GUIDED, TokenShift(1024, 0.95, 4096, 2.05), REFINEMENT_SIGMAS, DISTILLED_SIGMAS),
        chaining=Chaining(window=121, overlap=3),
        attention_blocks=layers,
        video=TINY_VIDEO if layers == TINY["num_layers"] else VIDEO,
        components={},
        weights=None,
        version=VERSIONS["2.3"],
        options=options,
        network=network,
    )


def blank(model: Mapping[str, Any]) -> Any:
    """Create the transformer without weights."""
    from diffusers.models.transformers.transformer_ltx2 import LTX2VideoTransformer3DModel

    kind: Any = LTX2VideoTransformer3DModel
    with torch.device("meta"):
        return kind(**model).eval().requires_grad_(False)


def drawn(network: Any, device: torch.device) -> Any:
    """Fill the network with random weights in bfloat16, on the device."""
    network.to(torch.bfloat16).to_empty(device=device)
    generator = torch.Generator(device).manual_seed(0)
    for weight in network.parameters():
        # Activations keep their scale. With zeros, a GPU would run faster than with real data.
        weight.normal_(std=weight.shape[-1] ** -0.5, generator=generator)
    return network


def cases_of(family: RandomLTX2) -> list[Case]:
    whole = family.video
    half = replace(whole, height=whole.height // 2, width=whole.width // 2)
    guidance = replace(GUIDED, stg_blocks=(min(family.version.skipped_block, family.attention_blocks - 1),))
    prompt = prompt_of(family)
    guided = Sampling(DISTILLED_SIGMAS, guidance, seed=0, audio_guidance=replace(guidance, scale=7.0))
    draft = Latents(torch.zeros(1, *family.grid.shape_of(whole)), torch.zeros(1, 8, family.grid.audio_tokens_of(whole), 16))
    calls: dict[str, tuple[Denoise | Refine, VideoShape]] = {
        "guided draft": (Denoise(prompt, half, guided), half),
        "distilled draft": (Denoise(prompt, half, Sampling(DISTILLED_SIGMAS, Guidance(), seed=0)), half),
        "refinement": (Refine(prompt, draft, whole, Sampling(REFINEMENT_SIGMAS, Guidance(), seed=0)), whole),
    }
    return [Case(name, call, step_flops(family, call, video)) for name, (call, video) in calls.items()]


def step_flops(family: RandomLTX2, call: Denoise | Refine, video: VideoShape) -> int:
    tokens = Tokens(family.grid.tokens_of(video), family.grid.audio_tokens_of(video), PROMPT_TOKENS)
    skipped = len(call.sampling.guidance.stg_blocks)
    return sum(flops_of(family.network.config, tokens, kind=kind, skipped_blocks=skipped) for kind in call.sampling.passes_at(1.0))


def prompt_of(family: RandomLTX2) -> PromptEmbeds:
    config = family.network.config
    generator = torch.Generator().manual_seed(0)
    embeds, negative, audio, negative_audio = (
        torch.randn(1, PROMPT_TOKENS, config[width], generator=generator).to(family.dtype)
        for width in ("cross_attention_dim", "cross_attention_dim", "audio_cross_attention_dim", "audio_cross_attention_dim")
    )
    mask = torch.ones(1, PROMPT_TOKENS, dtype=torch.bool)
    return PromptEmbeds(embeds, mask, negative, mask, audio, negative_audio)


def peak_of(device: torch.device) -> float | None:
    """Return the peak of a known GPU, else None; utilisation is then not computed."""
    if device.type != "cuda":
        return None
    return next((peak for name, peak in PEAKS.items() if name in torch.cuda.get_device_name(device)), None)


def card_of(device: torch.device) -> dict[str, Any] | None:
    if device.type != "cuda":
        return None
    properties = torch.cuda.get_device_properties(device)
    return {"name": properties.name, "memory_gb": properties.total_memory / 1e9, "capability": f"{properties.major}.{properties.minor}"}


if __name__ == "__main__":
    sys.exit(main())
