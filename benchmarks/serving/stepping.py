"""Measure what stepping adds to a draft of Wan, and how long a short request waits behind a long one; writes results/stepping.json.

python -m benchmarks.serving.stepping [--repeats 3] [--steps 4] [--layers 2]

The baseline is diffusers' own loop with the same transformer, random and wide enough that a pass takes about a second on one core. Noise
between runs is larger than the difference, so the time outside the transformer's passes is given too.
"""

import statistics
import tempfile
import time
from functools import partial
from typing import Any

import torch
from diffusers.pipelines.wan.pipeline_wan import WanPipeline

from aiprod_components.architectures import make_family
from aiprod_components.families.base import Family
from aiprod_components.local import LocalStages, NoProgress
from aiprod_components.pipelines import parse_request
from aiprod_components.plan import fill
from benchmarks.measuring import medians, read_options, save
from deployments.replica.execution.stage_thread import StageThread
from deployments.replica.execution.task import Task
from deployments.replica.progress import CallProgress
from testbed.models.tiny_diffusers import wan, wan_transformer

WIDE = {"num_attention_heads": 4, "attention_head_dim": 64, "ffn_dim": 1024}
LONG = {"height": 256, "width": 384, "num_frames": 25}
SHORT = {"height": 128, "width": 128, "num_frames": 5}


def main() -> None:
    options = read_options(__doc__, repeats=3, steps=4, layers=2)
    torch.set_num_threads(1)
    with tempfile.TemporaryDirectory() as folder:
        wan(transformer=wan_transformer(num_layers=options.layers, **WIDE)).save_pretrained(folder)
        family = make_family("wan", weights=folder, precision="float32", reference=True)
        stages = LocalStages(family, device=torch.device("cpu"))
        denoiser: Any = stages["denoiser"]
        long = _draft_of(family, stages, num_inference_steps=options.steps, **LONG)
        short = _draft_of(family, stages, num_inference_steps=options.steps, **SHORT)
        whole: Any = WanPipeline.from_pretrained(folder)
        whole.set_progress_bar_config(disable=True)
        ((embeds, negative),) = long.prompt_embeds.open(torch.device("cpu"))
        given = {"prompt_embeds": embeds, "negative_prompt_embeds": negative, "num_inference_steps": options.steps, "output_type": "latent"}
        draw = partial(_in_passes, type(whole.transformer))
        stepped, plain = partial(draw, denoiser.run, long, NoProgress()), partial(draw, partial(whole, **given, **LONG))
        (ours, our_passes), (theirs, their_passes) = medians(stepped, plain, repeats=options.repeats)
        waits = [_overtake(denoiser, long, short) for _ in range(options.repeats)]
    result = {
        "seconds_of_a_pass": theirs / options.steps / 2,
        "stepped_to_diffusers": ours / theirs,
        "share_outside_passes": {"stepped": 1 - our_passes, "diffusers": 1 - their_passes},
        "steps_that_a_short_request_waits": statistics.median(waits) / (ours / options.steps),
    }
    save("stepping", result, packages=("torch", "diffusers"))


def _draft_of(family: Family, stages: LocalStages, **fields: int) -> Any:
    """Return a request's call of the denoiser, with its prompt encoded."""
    prompt, draft, *_ = parse_request({"prompt": "a red ball", "seed": 7, **fields}, family=family).plan(family).steps
    return fill(draft.call, {prompt.name: stages[prompt.stage_id].run(prompt.call, NoProgress())})


def _in_passes(transformer: type, work: Any, *arguments: Any) -> float:
    """Return the share of a function's time that it spends in transformers of this class."""
    marks: list[float] = []

    def mark(module: torch.nn.Module, *_: Any) -> None:
        if isinstance(module, transformer):
            marks.append(time.perf_counter())

    hooks = torch.nn.modules.module
    with hooks.register_module_forward_pre_hook(mark), hooks.register_module_forward_hook(mark):
        began = time.perf_counter()
        work(*arguments)
        return (sum(marks[1::2]) - sum(marks[::2])) / (time.perf_counter() - began)


def _overtake(denoiser: Any, long: Any, short: Any) -> float:
    """Return the seconds that a short request does not compute, when it comes just after a long one has begun its third step."""
    thread, progress = StageThread("denoiser"), CallProgress()
    thread.set_threads(1)
    first = thread.submit_task(Task(long, lambda: denoiser, progress=progress))
    while len(progress.batch_sizes) < 2:
        time.sleep(0.01)
    time.sleep(0.05)
    began, turn = time.perf_counter(), Task(short, lambda: denoiser, progress=CallProgress())
    thread.submit_task(turn).result()
    waited = time.perf_counter() - began - turn.seconds
    first.result()
    return waited


if __name__ == "__main__":
    main()
