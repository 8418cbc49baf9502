"""Every objective: a perfect prediction has no loss, and a known error has the loss of its definition."""

from functools import partial

import pytest

from aiprod import training
from aiprod.training.finetune.flow import FlowLoss
from aiprod.training.objectives.preview import PreviewObjective
from tests.support.aiprod.training import lab_oracles, oracles
from tests.support.aiprod.training.all_objectives import objectives_in

ERROR = 0.5
SQUARED = ERROR**2
ROUNDING = 1e-4  # of trajectories in float16, and of spectra in float32
GIVEN = {"first": 0.4, "beginning": 0.4, "stills": 0.5}
CONTROL = {"name": "canny", "rank": 1, "modules": "leave", "noisy": 0.5}
# Name -> the objective with an oracle, and its loss when each number of the answer is off by ERROR.
ORACLES = {
    "denoiser": (partial(oracles.flow, given=GIVEN, stress={"motion": 1, "light": 2}), SQUARED),
    "refiner": (partial(oracles.flow, given=GIVEN, drafts={"blur": 0.1, "lowest": 0.4, "highest": 0.8}), SQUARED),
    "control": (partial(oracles.flow, given=GIVEN, control=CONTROL), SQUARED),
    "control in its own steps": (partial(oracles.flow, control=CONTROL | {"own_steps": True}), SQUARED),
    "distilled": (oracles.distillation, SQUARED),
    "LoRA trainer": (oracles.tuning, SQUARED),
    "sound": (oracles.sound_stream, SQUARED),
    "listening": (oracles.listening, SQUARED),
    "audio VAE": (oracles.audio_vae, SQUARED + ERROR),
    "vocoder": (oracles.vocoder, ERROR),
    "VAE": (oracles.vae, 2 * SQUARED + 0.1 * ERROR),
    "upsampler": (oracles.upsampler, ERROR),
    "tiny decoder": (oracles.tiny_decoder, SQUARED + 0.1 * ERROR),
    "preview": (oracles.preview, SQUARED),
    "camera": (lab_oracles.camera, SQUARED),
    "text encoder": (lab_oracles.text, ERROR),
    "RAFT": (lab_oracles.raft, 2 * 2 * (0.8 * 2 * ERROR + ERROR)),  # things and ground, x and y
    "reward": (lab_oracles.reward, 3 * (ERROR - 0.3 / 2) + 30 * SQUARED),  # smooth L1 of faults, MSE of the cover
}
OTHER_FIGURES = ("control in its own steps", "text encoder", "RAFT", "reward")  # on held-out clips, they report no loss


def test_every_objective_has_an_oracle(tiny):
    checked = {type(make(tiny)) for make, _ in ORACLES.values()}
    assert checked == objectives_in(training)


@pytest.mark.parametrize("error", [0.0, ERROR])
@pytest.mark.parametrize("name", ORACLES)
def test_the_loss_follows_from_the_error_in_training_and_on_held_out_clips(name, error, tiny):
    make, wanted = ORACLES[name]
    objective = make(tiny, error)
    if isinstance(objective, PreviewObjective):
        losses = [objective.train(tiny)["held_out"]]
    elif isinstance(objective, FlowLoss):
        losses = [objective.loss(step).value.item() for step in range(4)]
    else:
        held_out = {} if name in OTHER_FIGURES else objective.held_out()
        assert held_out or name in OTHER_FIGURES
        losses = [objective.loss(step)["loss"].item() for step in range(4)]
        losses += [loss.item() for loss in held_out.values()]
    assert losses == pytest.approx([wanted if error else 0] * len(losses), abs=ROUNDING)
