"""What the scheduler relies on in every denoiser: preemption, checkpoints and batching do not change a result.

Each architecture's parity tests compare the uninterrupted result with its reference.
"""

from functools import cache, partial

import pytest

from aiprod_components.architectures import ARCHITECTURES, make_family
from aiprod_components.architectures.ltx2 import text_encoder
from aiprod_components.errors import CancelledError
from aiprod_components.local import LocalStages, NoProgress
from aiprod_components.plan import fill
from aiprod_components.stages import make_stage
from aiprod_components.stages.offloaded_state import OffloadedState
from testbed.models import tiny_aiprod
from tests.support import tiny_models
from tests.support.components.architectures.diffusers.steps import ROUNDING, stored
from tests.support.skipping import table_of, write_tables
from tests.support.small_videos import CPU, distances, plan_small_video

FOLDERS = {
    "aiprod": tiny_aiprod.write_model,
    "ltx2": partial(tiny_models.make_folder, version="2.3"),
    "wan": partial(tiny_models.write_model, "wan-2.2-a14b"),
    "h3": tiny_models.write_h3,
    "echo": tiny_models.write_echo,
}
# What adds to a request's state -> the request's fields, and the families that have the feature.
FEATURES = {
    "plain": ({}, FOLDERS),
    "step skipping": ({"acceleration": "regular"}, ("aiprod", "ltx2", "wan", "h3")),
    "new noise": ({"sampler": "euler_ancestral"}, ("aiprod", "ltx2")),
}
STEPS = 5


class Model:
    def __init__(self, name, folder):
        tables = write_tables(folder / "magnitudes.json", table_of("c-c-c", "c--cc"), table_of("c-c-c"))
        weights = FOLDERS[name](folder / name)
        self.family = make_family(name, weights=str(weights), precision="float32", magnitudes=tables)
        self.stages = LocalStages(self.family, device=CPU)
        self.denoiser = self.stages["denoiser"]
        self.second_replica = make_stage("denoiser", self.family, device=CPU)
        self.neighbour = self.call(seed=2, prompt="a longer prompt than that of the other request")
        self.neighbour_alone = self.denoiser.run(self.neighbour, NoProgress())

    def call(self, **fields):
        """Run a plan up to its denoiser, and return the call for that."""
        steps = max(STEPS, self.family.limits.min_steps)
        results = {}
        for step in plan_small_video(self.family, num_inference_steps=steps, **fields).steps:
            call = fill(step.call, results)
            if step.stage_id == "denoiser":
                return call
            results[step.name] = self.stages[step.stage_id].run(call, NoProgress())
        raise AssertionError("the plan has no denoiser")

    def distance(self, state, expected):
        return distances({"latents": self.denoiser.finish(state)}, {"latents": expected})["latents"]


@pytest.fixture(scope="module")
def model_of(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(text_encoder, "MAX_TOKENS", 128)  # LTX-2 pads to 1024, and padding takes as long as words
        for name in ("diffusers", "ltx2"):  # the colours of previews take seconds for each denoiser
            patch.setattr(f"aiprod_components.architectures.{name}.denoiser.fit_colour_map", lambda vae, **_: None)
        yield cache(lambda name: Model(name, tmp_path_factory.mktemp(name)))


@pytest.fixture(scope="module", params=[(name, feature) for feature, (_, names) in FEATURES.items() for name in names], ids=", ".join)
def case(request, model_of):
    """Return a model, a call with one feature, and its uninterrupted result."""
    name, feature = request.param
    fields, _ = FEATURES[feature]
    model = model_of(name)
    call = model.call(**fields)
    assert call.left_out or feature != "step skipping"
    return model, call, model.denoiser.run(call, NoProgress())


def test_every_architecture_with_a_denoiser_is_here(model_of):
    expected = {name for name, architecture in ARCHITECTURES.items() if "denoiser" in architecture.stages}
    expected.remove("generic")  # its denoiser calls a whole pipeline, and takes no single steps
    assert {model_of(name).family.architecture.name for name in FOLDERS} == expected


def test_a_request_resumes_from_each_checkpoint_on_another_replica(case):
    model, call, alone = case
    replica, other = model.denoiser, model.second_replica
    state = replica.start(call)
    for _ in range(state.total):
        checkpoint = stored(replica.save_checkpoint(state))
        replica, other = other, replica
        (state,) = replica.step([replica.resume(replica.start(call), checkpoint)])
    # LTX-2 recomputes the residuals of skipped passes, and their batch may now have fewer rows.
    may_round = model.family.architecture.name == "ltx2" and call.left_out
    assert model.distance(state, alone) <= (ROUNDING if may_round else 0)


def test_preemption_and_a_lost_step_change_nothing(case):
    model, call, alone = case
    state = model.denoiser.start(call)
    neighbour = model.denoiser.start(model.neighbour)
    while state.done < state.total:
        if state.done == 2:
            model.denoiser.step([state])
        parked = OffloadedState(state)
        (neighbour,) = model.denoiser.step([neighbour])
        (state,) = model.denoiser.step([parked.restore()])
    assert model.distance(state, alone) == 0
    assert model.distance(neighbour, model.neighbour_alone) == 0


def test_a_request_that_joins_a_batch_late_differs_only_by_rounding(case):
    model, call, alone = case
    state = model.denoiser.start(call)
    (neighbour,) = model.denoiser.step([model.denoiser.start(model.neighbour)])
    while neighbour.done < neighbour.total:
        neighbour, state = model.denoiser.step([neighbour, state])
    (state,) = model.denoiser.step([state])
    assert model.distance(state, alone) < ROUNDING
    assert model.distance(neighbour, model.neighbour_alone) < ROUNDING < model.distance(neighbour, alone)


@pytest.mark.parametrize("name", FOLDERS)
def test_a_cancelled_request_stops_after_its_step_and_does_not_affect_the_next(name, model_of):
    class Cancelled:
        def advance(self, done, total):
            if done:
                raise CancelledError(f"after {done} step")

    model = model_of(name)
    with pytest.raises(CancelledError, match="after 1 step"):
        model.denoiser.run(model.call(), Cancelled())
    following = model.denoiser.run(model.neighbour, NoProgress())
    assert distances({name: following}, {name: model.neighbour_alone}) == {name: 0}
