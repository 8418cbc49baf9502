"""Jobs on a simulated GPU that is too small: stages and models are swapped in and out in one process, and what cannot fit fails alone."""

from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from types import SimpleNamespace
from typing import Any

import pytest

from aiprod_components.errors import DeviceMemoryError
from deployments.config.settings import FamilyArgs
from tests.support.components.architectures.diffusers.loras import write_lora
from tests.support.forked import forked_after
from tests.support.tiny_models import write_model
from tests.support.wording import mentions

MB = 10**6
# With their ballast the stages of a model have 40, 5, 60 and 5 MB. A text encoder needs 15 MB more for its work.
ONE_STAGE, ALL_AND_LITTLE, ONE_MODEL = 90 * MB, 130 * MB, 150 * MB
LARGE = {"height": 256, "width": 256, "num_frames": 9}  # which needs more than 1 MB to sample, and 20 MB to decode with `reference`
Make = Callable[..., Any]


@pytest.fixture(scope="module")
def pool() -> Iterator[ProcessPoolExecutor]:
    """One process for all tests, since the device changes PyTorch for good."""
    with ProcessPoolExecutor(1, mp_context=forked_after("tests.support.components.stages.on_a_device")) as pool:
        yield pool


@pytest.fixture(scope="module")
def make(pool: ProcessPoolExecutor) -> Make:
    return lambda *arguments, **options: pool.submit(_make, *arguments, **options).result()


def _make(*arguments: Any, **options: Any) -> Any:
    from tests.support.deployments.replica.on_a_small_gpu import make  # which only the other process may import

    made = make(*arguments, **options)
    return SimpleNamespace(**vars(made), frames=made.frames)


@pytest.fixture(scope="module")
def wan(tmp_path_factory: pytest.TempPathFactory) -> FamilyArgs:
    args = FamilyArgs(name="wan", weights=str(folder := write_model("wan-2.2-5b", tmp_path_factory.mktemp("wan"))), precision="float32")
    write_lora(folder / "loras/style.safetensors", args.make())
    return args


@pytest.fixture(scope="module")
def plain_wan(wan: FamilyArgs) -> FamilyArgs:
    return FamilyArgs(name="wan", weights=wan.weights, precision="float32", reference=True)


@pytest.fixture(scope="module")
def flux(tmp_path_factory: pytest.TempPathFactory) -> FamilyArgs:
    return FamilyArgs(name="flux", weights=str(write_model("flux-schnell", tmp_path_factory.mktemp("flux"))), precision="float32")


def asked(model: str, seed: int, **more: Any) -> tuple[str, dict[str, Any]]:
    small = {"height": 64, "width": 64, "num_frames": 1 if model == "flux" else 5, "num_inference_steps": 2}
    return model, {"prompt": f"ball {seed}", "seed": seed, **small, **more}


def test_one_process_makes_the_same_videos_on_a_gpu_that_is_too_small_for_all_stages(make: Make, wan: FamilyArgs) -> None:
    requests = [asked("wan", 1), asked("wan", 2, loras=[{"name": "style"}])]
    roomy, small = make([wan], requests, pools=True), make([wan], requests, limit=ONE_STAGE)
    assert roomy.weights > ONE_STAGE and [job.status for job in small.jobs] == ["completed"] * 2
    assert small.frames == roomy.frames
    assert [receipt["stage"] for receipt in small.jobs[0].receipts] == ["text_encoder", "denoiser", "vae_decoder"]


@pytest.mark.parametrize(
    "case",
    [
        "equal_networks_load_once_and_do_not_move",
        "room_is_made_before_a_load_and_a_shared_network_comes_back_for_it",
        "a_shared_network_comes_back_without_the_rest_of_its_stage",
        "a_cycle_copies_nothing_back_and_evicts_what_is_needed_last",
        "without_main_memory_no_copy_is_kept",
        "fused_weights_are_copied_back",
        "loras_leave_before_a_call_fails",
        "loras_that_cannot_fit_fail_their_call_alone",
        "only_the_loras_of_a_call_exceed_the_budget",
        "neighbours_get_the_room_of_spare_loras",
        "room_is_made_before_a_call_that_is_larger_than_the_last",
        "a_measured_need_replaces_the_estimate",
        "a_cheap_step_does_not_lower_the_room_for_the_next",
    ],
)
def test_on_a_gpu(case: str, pool: ProcessPoolExecutor) -> None:
    pool.submit(_run_case, case).result()


def _run_case(case: str) -> None:
    from tests.support.deployments.replica import gpu_cases

    getattr(gpu_cases, case)()


MIXED = [asked(("wan", "flux")[seed % 2], seed) for seed in range(20)]


@pytest.fixture(scope="module")
def roomy(make: Make, wan: FamilyArgs, flux: FamilyArgs) -> Any:
    return make([wan, flux], MIXED)


@pytest.mark.slow
@pytest.mark.parametrize(("limit", "slots"), [(ONE_MODEL, 4), (ONE_STAGE, 4), (ONE_STAGE, 10)])
def test_two_models_alternate_and_20_mixed_requests_cause_at_most_6_swaps(
    limit: int, slots: int, make: Make, wan: FamilyArgs, flux: FamilyArgs, roomy: Any
) -> None:
    """A swap: weights come back to the card for another model than the time before. The process sees `slots` jobs of each model."""
    small = make([wan, flux], MIXED, limit=limit, slots=slots)
    assert small.frames == roomy.frames and {job.status for job in small.jobs} == {"completed"}
    assert roomy.swaps == 0 and 3 <= small.swaps <= 6
    in_order = [job.family for job in sorted(small.jobs, key=lambda job: job.completed_at)]
    assert set(in_order[:10]) == {"wan", "flux"}, "neither waits for all jobs of the other"


@pytest.mark.slow
def test_a_video_begins_with_an_image_of_the_other_model_on_the_same_gpu(make: Make, wan: FamilyArgs, flux: FamilyArgs) -> None:
    requests = [asked("wan", 1, first_frame_model="flux")]
    small = make([wan, flux], requests, limit=ONE_STAGE)
    assert small.jobs[0].status == "completed" and small.frames == make([wan, flux], requests, pools=True).frames


@pytest.mark.slow
def test_a_request_that_needs_more_than_the_last_one_gets_the_room_of_idle_stages(make: Make, plain_wan: FamilyArgs) -> None:
    requests = [asked("wan", 1), asked("wan", 1, **LARGE)]
    made = make([plain_wan], requests, limit=ALL_AND_LITTLE - 5 * MB, slots=1)  # two stages share the plain VAE
    assert [job.status for job in made.jobs] == ["completed"] * 2 and made.frames == make([plain_wan], requests).frames
    assert made.live < made.weights, "some weights have left the card"


@pytest.mark.slow
@pytest.mark.parametrize("pools", [True, False])
def test_a_job_that_runs_out_of_memory_fails_alone_with_a_hint_and_leaves_nothing(pools: bool, make: Make, plain_wan: FamilyArgs) -> None:
    requests = [asked("wan", 1, **LARGE), asked("wan", 2)]
    made = make([plain_wan], requests, limit=ALL_AND_LITTLE if pools else 61 * MB, slots=1, pools=pools)
    failed, other = made.jobs
    assert (failed.status, failed.attempt, failed.error["code"], other.status) == ("failed", 1, "out_of_memory", "completed")
    way_out = "set `" if pools else "give the stage more memory"  # no option helps a denoiser in float32
    assert mentions(failed.error["message"], f"smaller size ... operator {way_out}")
    assert made.reserved == made.live, "idle stages leave the allocator's cache to their neighbours"
    assert not pools or made.live < made.weights + MB


@pytest.mark.slow
def test_a_lora_is_not_blamed_when_the_memory_runs_out_for_it(make: Make, wan: FamilyArgs) -> None:
    made = make([wan], [asked("wan", 1, loras=[{"name": "style"}]), asked("wan", 2)], slots=1, pools=True, is_full_for_loras=True)
    failed, other = made.jobs
    assert failed.error["code"] == "out_of_memory" and "lora" not in failed.error["message"].lower() and other.status == "completed"


@pytest.mark.slow
def test_a_stage_that_does_not_fit_alone_stops_the_start_with_a_hint(make: Make, wan: FamilyArgs) -> None:
    # FP8 is not advised in place of float32, which a GPU without BF16 needs.
    in_bfloat16 = FamilyArgs(name="wan", weights=wan.weights, precision="bfloat16")
    with pytest.raises(DeviceMemoryError, match=r"denoiser of wan.*loaded.*`precision: float8"):
        make([in_bfloat16], [], limit=58 * MB)
