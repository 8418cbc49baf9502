"""Calibrate step skipping (MagCache) for a finished model: write the table that `acceleration: regular` uses."""

import torch

from aiprod.training.finetune.dataset import Watcher
from aiprod.training.pretrain.footage import spread
from aiprod.training.pretrain.planner import ModelRun
from aiprod_components.architectures import make_family
from aiprod_components.calibration import calibrate
from aiprod_components.devices.out_of_memory import is_out_of_memory
from aiprod_components.errors import NumericalError
from aiprod_components.families.magnitudes import format_tables
from aiprod_components.families.model_file import FAMILY, MAGNITUDES_FILE
from aiprod_components.files.user_files import write_file
from aiprod_components.pipelines import parse_request

PROMPTS = 2  # prompts to calibrate on; the magnitudes hardly depend on the prompt


def write_magnitudes(run: ModelRun, watcher: Watcher) -> None:
    """Sample held-out captions with the model's defaults, and write the table beside the run's latest weights."""
    family = make_family(FAMILY, weights=str(run.progress.model))
    records = [{"prompt": span.captions[0], "seed": seed} for seed, span in enumerate(spread(run.footage.held_out, PROMPTS))]
    plans = [parse_request(record, family=family).plan(family) for record in records]
    try:
        tables = [calibrate(plans, family, device=torch.device(run.recipe.device))]
    except (NumericalError, RuntimeError) as error:  # the model is whole without it
        if not isinstance(error, NumericalError) and not is_out_of_memory(error):
            raise
        watcher.say(f"warning: acceleration regular will skip no pass: {error}")
        tables = []
    write_file(run.progress.model / MAGNITUDES_FILE, format_tables(tables))
