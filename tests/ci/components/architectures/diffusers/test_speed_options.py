"""Every class of transformers draws the same with another attention backend and with compiled blocks."""

from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import diffusers
import pytest
import torch
from diffusers.hooks import group_offloading
from safetensors.torch import load_file, save_file
from torch import Tensor
from torch._dynamo.utils import counters
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves

from aiprod.capacity.rehearsal.runner import cut_after
from aiprod_components.architectures import make_family
from aiprod_components.architectures.hf import placement
from aiprod_components.architectures.hf.attention import choose_attention
from aiprod_components.architectures.hf.options import ATTENTIONS, ComputeOptions
from aiprod_components.architectures.hf.prepare import prepare_transformer
from aiprod_components.errors import ConfigError
from aiprod_components.local import LocalStages
from aiprod_components.stages import make_stage
from aiprod_components.stages.distributed.rank_group import Factory, Ranks, Shardable
from testbed.models.tiny_diffusers import MODELS
from tests.support.compiling import captured_only
from tests.support.components.architectures.diffusers.asking import Served
from tests.support.components.architectures.diffusers.cases import one_of_each_class
from tests.support.components.architectures.diffusers.drafts import distance, draft_of, drawn
from tests.support.components.architectures.diffusers.fixtures import FolderOf
from tests.support.components.architectures.diffusers.loras import write_lora
from tests.support.components.architectures.ltx2.rank_processes import RankProcess
from tests.support.parameters import slow_but
from tests.support.pretend_attention import EQUAL, pretend_backends
from tests.support.small_videos import CPU, distances, plan_small_video, run_steps

EVERY = (*MODELS, "wan-vace")
# One for each class of transformers, and the two ways in which Wan's blocks get noise levels.
NETWORKS = (
    *("wan-2.2-a14b", "wan-2.2-5b", "wan-2.1-i2v", "wan-vace", "hunyuan-video-1.5", "qwen-image", "z-image", "flux-dev"),
    *("flux-2-klein-base", "ltx-video-0.9.1", "skyreels-v2", "cogvideox-1.5", "mochi", "kandinsky-5"),
)
MERGED = 1e-5  # in float32: compiled blocks merge no LoRA into a weight, and so round differently
ROUNDING = 0.02  # sums in another order, in bfloat16, whose numbers are 0.8 % apart


class Drafts:
    """Makes drafts with one set of loaded stages."""

    def __init__(self, folder: Path, **options: Any) -> None:
        self.family = make_family("it", weights=str(folder), **options)
        self._stages = LocalStages(self.family, device=CPU)

    def __call__(self, **fields: Any) -> dict[str, Any]:
        plan = plan_small_video(self.family, **fields)
        return run_steps(cut_after(plan, {"denoiser", "denoiser_2"}), self._stages)


def apart(one: dict[str, Any], other: dict[str, Any]) -> float:
    return max(distances(one, other).values())


# Attention


@pytest.mark.parametrize("name", one_of_each_class(turn=1, of=EVERY))
def test_every_transformer_attends_with_a_backend_that_takes_no_masks(name: str, folder_of: FolderOf) -> None:
    expected = Drafts(folder_of(name), attention="native")()
    with pretend_backends() as calls:
        made = Drafts(folder_of(name), attention="sage")()
    assert calls["sage"] > 1, "once for the probe"
    assert apart(made, expected) < ROUNDING


@pytest.mark.parametrize("name", one_of_each_class("ltx-video-0.9.0", turn=0, of=EVERY))
def test_flash4_answers_every_transformer_s_calls_without_a_mask(name: str, folder_of: FolderOf) -> None:
    expected = Drafts(folder_of(name), attention="native")()
    with pretend_backends() as calls:
        made = Drafts(folder_of(name), attention="flash4")()
    assert calls["flash4"] > 1, "once for the probe"
    assert apart(made, expected) < ROUNDING


@pytest.mark.parametrize("name", slow_but(["cogvideox", "cogvideox-1.5", "mochi", "hunyuan-video-1.5-i2v"], "cogvideox-1.5"))
def test_our_own_processors_compute_what_those_of_diffusers_do(name: str, folder_of: FolderOf) -> None:
    with pretend_backends():
        made, expected = (Drafts(folder_of(name), precision="float32", attention=each)() for each in ("xformers", "native"))
    assert apart(made, expected) < 1e-5  # sums in another order


def test_a_layer_that_has_a_mask_only_for_some_prompts_takes_the_backend_for_the_others(folder_of: FolderOf) -> None:
    """Z-Image pads the shorter of its two prompts."""
    with pretend_backends() as calls:
        fast, plain = (Drafts(folder_of("z-image"), attention=each) for each in ("flash", "native"))
        fast(prompt="a")
        calls.clear()
        assert apart(fast(prompt="a sign " * 40), plain(prompt="a sign " * 40)) == 0
        padded = calls.pop("flash")
        fast(prompt="a")
    assert calls["flash"] > padded


def test_a_model_s_backend_reaches_no_other_model_of_the_process(folder_of: FolderOf) -> None:
    with pretend_backends() as calls:
        drafts = {name: Drafts(folder_of("wan-2.1"), attention=name) for name in ("native", "flash3", "flash4", "flash")}
        for draft in drafts.values():
            draft()
        for name, draft in drafts.items():
            calls.clear()
            draft()
            assert calls.keys() == {name} - {"native"}
        calls.clear()
        diffusers.models.attention_dispatch.dispatch_attention_fn(*torch.ones(3, 1, 2, 2, 8))
    assert not calls


@pytest.mark.parametrize(
    ("seconds", "chosen"), [({"sage": 0.1}, "native"), ({"flash3": 0.7, "xformers": 0.5}, "xformers"), ({"flash4": 0.7}, "flash4")]
)
def test_auto_is_the_fastest_backend_that_loses_nothing(seconds: dict[str, float], chosen: str) -> None:
    with pretend_backends(EQUAL | seconds):
        assert choose_attention("auto", CPU, dtype=torch.bfloat16) == chosen


@pytest.mark.parametrize("name", sorted(ATTENTIONS.keys() - {"native"}))
def test_a_backend_that_does_not_work_is_refused_with_its_package(name: str) -> None:
    with pytest.raises(ConfigError, match=f"attention {name} is not installed; install {ATTENTIONS[name].package}"):
        choose_attention(name, CPU, dtype=torch.bfloat16)


class Shapes(TorchDispatchMode):
    """Notes the shapes of the results of all operations."""

    def __init__(self) -> None:
        super().__init__()
        self.shapes: set[torch.Size] = set()

    def has_square(self, sides: range) -> bool:
        return any(sum(side in sides for side in shape) > 1 for shape in self.shapes)

    def __torch_dispatch__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        made = func(*args, **(kwargs or {}))
        self.shapes |= {each.shape for each in tree_leaves(made) if isinstance(each, Tensor)}
        return made


@pytest.mark.parametrize("attention", ["native", "xformers"])
def test_hunyuan_video_s_prompts_of_two_lengths_take_no_square_memory(attention: str, folder_of: FolderOf) -> None:
    plain, prepared = (
        diffusers.HunyuanVideo15Transformer3DModel.from_pretrained(folder_of("hunyuan-video-1.5") / "transformer") for _ in "ab"
    )
    config, generator, tokens = plain.config, torch.Generator().manual_seed(0), range(1024, 1024 + 19)
    asked = {
        "hidden_states": torch.randn(2, config.in_channels, 4, 16, 16, generator=generator),
        "timestep": torch.tensor([500.0, 500.0]),
        "encoder_hidden_states": torch.randn(2, 9, config.text_embed_dim, generator=generator),
        "encoder_attention_mask": torch.arange(9) < torch.tensor([[3], [7]]),
        "encoder_hidden_states_2": torch.randn(2, 4, config.text_embed_2_dim, generator=generator),
        "encoder_attention_mask_2": torch.arange(4) < torch.tensor([[2], [0]]),
        "image_embeds": torch.zeros(2, 5, config.image_embed_dim),
    }
    with pretend_backends(), torch.no_grad():
        prepare_transformer(prepared, ComputeOptions(precision="float32", attention=attention), device=CPU)
        with Shapes() as before:
            expected = plain(**asked).sample
        with Shapes() as after:
            made = prepared(**asked).sample
    assert before.has_square(tokens) and not after.has_square(tokens)
    rounding = 0 if attention == "native" else 1e-5  # without the padding, sums have another order
    torch.testing.assert_close(made, expected, rtol=rounding, atol=rounding)


# Compiling


@pytest.fixture
def captured(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(placement, "FP8_DIM_MULTIPLE", 1)  # few tiny layers have the widths that cards multiply in float8
    with captured_only():
        yield


@pytest.mark.slow
@pytest.mark.usefixtures("captured")
@pytest.mark.parametrize("name", NETWORKS)
def test_compiled_blocks_draw_the_same_before_with_and_after_a_lora(name: str, folder_of: FolderOf, tmp_path: Path) -> None:
    write_lora(tmp_path / "style.safetensors", make_family("it", weights=str(folder_of(name))))
    plain, compiled = (Drafts(folder_of(name), precision="float8_products", loras=str(tmp_path), compile=each) for each in (False, True))
    expected, styled = plain(), plain(loras=[{"name": "style"}])
    assert apart(compiled(), expected) == 0 and counters["stats"]["unique_graphs"]
    assert apart(compiled(loras=[{"name": "style"}]), styled) < MERGED < apart(styled, expected)
    assert apart(compiled(), expected) == 0


@pytest.mark.slow
@pytest.mark.usefixtures("captured")
def test_compiled_blocks_hear_the_differences_of_a_lora_to_norms_and_tables(folder_of: FolderOf, tmp_path: Path) -> None:
    file = write_lora(tmp_path / "style.safetensors", make_family("it", weights=str(folder_of("wan-2.1"))))
    differences = {"blocks.0.self_attn.norm_q.diff": torch.full((24,), 0.5), "blocks.1.diff_m": torch.full((1, 6, 24), 0.5)}
    save_file(load_file(file) | {f"diffusion_model.{key}": each for key, each in differences.items()}, tmp_path / "more.safetensors")
    plain, compiled = (Drafts(folder_of("wan-2.1"), precision="float32", loras=str(tmp_path), compile=each) for each in (False, True))
    assert apart(plain(loras=[{"name": "style"}]), plain(loras=[{"name": "more"}])) > 10 * MERGED
    for name in ("style", "more", "style"):
        assert apart(compiled(loras=[{"name": name}]), plain(loras=[{"name": name}])) < MERGED, name


@pytest.mark.slow
@pytest.mark.usefixtures("captured")
@pytest.mark.parametrize(
    ("name", "backend"),
    [*((name, "flash") for name in ("wan-2.1", "ltx-video-0.9.1", "hunyuan-video-1.5", "cogvideox")), ("wan-2.1", "flash4")],
)
def test_compiled_blocks_use_another_backend_too(name: str, backend: str, folder_of: FolderOf) -> None:
    with pretend_backends() as calls:
        plain, compiled = (Drafts(folder_of(name), attention=backend, compile=each) for each in (False, True))
        expected, count = plain(), calls.pop(backend)
        assert apart(compiled(), expected) == 0 and calls[backend] == count


@pytest.mark.slow
@pytest.mark.usefixtures("captured")
def test_compiled_blocks_are_skipped_by_the_cache_as_plain_ones(folder_of: FolderOf) -> None:
    whole, plain, compiled = (Drafts(folder_of("wan-2.1"), **each) for each in ({}, {"cache": 100.0}, {"cache": 100.0, "compile": True}))
    assert apart(compiled(), plain()) == 0 < apart(whole(), plain()) and counters["stats"]["unique_graphs"]


def made_without_machine_code(factory: Factory, device: torch.device) -> Shardable:
    torch.compiler.set_stance(force_backend="eager")
    return factory(device)


@pytest.mark.slow
@pytest.mark.usefixtures("captured")
@pytest.mark.parametrize("parallel", ["sequence", "guidance"])
def test_compiled_blocks_on_two_ranks_draw_what_one_process_draws(parallel: str, folder_of: FolderOf) -> None:
    plain, compiled = Served(folder_of("wan-2.1")), Served(folder_of("wan-2.1"), parallel=parallel, compile=True)
    ranks = Ranks(2, lambda factory, setup: RankProcess(partial(made_without_machine_code, factory), setup))
    call = draft_of(plain, steps=3, guidance_scale=4)
    with closing(make_stage("denoiser", compiled.family, device=CPU, ranks=ranks)) as shared:
        assert distance(drawn(shared, call), drawn(plain.stages["denoiser"], call)) < 1e-4  # sums in another order
    assert counters["stats"]["unique_graphs"]


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_wan_is_compiled_to_machine_code(folder_of: FolderOf, tmp_path: Path) -> None:
    write_lora(tmp_path / "style.safetensors", make_family("it", weights=str(folder_of("wan-2.1"))))
    plain, compiled = (Drafts(folder_of("wan-2.1"), precision="float32", loras=str(tmp_path), compile=each) for each in (False, True))
    with captured_only(backend="inductor"):
        for loras in ([], [{"name": "style"}]):
            assert 0 < apart(compiled(loras=loras), plain(loras=loras)) < 1e-4  # fused kernels round in other places


# Placement


def test_apple_s_gpu_gets_no_buffer_of_float64(folder_of: FolderOf, monkeypatch: pytest.MonkeyPatch) -> None:
    transformer = diffusers.CogVideoXTransformer3DModel.from_pretrained(folder_of("cogvideox") / "transformer")
    transformer.patch_embed.register_buffer("positions", torch.ones(2, dtype=torch.float64))
    moved: list[torch.dtype] = []
    monkeypatch.setattr(transformer, "to", lambda device: moved.extend(buffer.dtype for buffer in transformer.buffers()))
    placement.place_transformer(transformer, ComputeOptions(), device=torch.device("mps"))
    assert set(moved) == {torch.float32}


def test_offloaded_weights_are_not_pinned_while_they_wait(folder_of: FolderOf, monkeypatch: pytest.MonkeyPatch) -> None:
    """diffusers sets its hooks up for a stand-in of CUDA."""
    pinned: list[Tensor] = []
    monkeypatch.setattr(torch.cuda, "is_available", lambda: True)
    monkeypatch.setattr(torch.cuda, "Stream", object)
    monkeypatch.setattr(group_offloading.ModuleGroup, "offload_", lambda group: None)
    monkeypatch.setattr(Tensor, "pin_memory", lambda tensor: pinned.append(tensor) or tensor)
    load, gpu = diffusers.WanTransformer3DModel.from_pretrained, torch.device("cuda")
    placement.place_transformer(load(folder_of("wan-2.1") / "transformer"), ComputeOptions(offload="group"), device=gpu)
    assert not pinned
    load(folder_of("wan-2.1") / "transformer").enable_group_offload(gpu, num_blocks_per_group=1, use_stream=True)
    assert pinned, "as diffusers would by itself"
