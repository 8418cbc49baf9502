"""a real dispatcher, a real database and folder, stages that do as they are told: what becomes of jobs when things go wrong"""

import asyncio
import gc
from collections import Counter
from dataclasses import replace

import obstore
import pytest
from obstore.exceptions import GenericError, PermissionDeniedError
from ray.exceptions import ActorDiedError
from ray.serve.exceptions import BackPressureError

from aiprod_components.errors import CheckpointError, NumericalError, UnavailableError, WeightsChangedError
from deployments.config.settings import ApiArgs, FamilyArgs
from deployments.dispatcher import dispatcher as module
from deployments.dispatcher import retry_rules
from deployments.jobs.records import COMPLETED, FAILED, WAITING_FOR, AwaitedVideo, Claim
from deployments.messages.orders import ForJob, Report
from deployments.messages.weights import WeightFingerprints
from deployments.results.erasure import Eraser
from deployments.storage.stores import open_storage
from tests.support.deployments.stages_here import Stages, ask, ended, new_job, working

SLOW_DOWN = GenericError("503 Slow Down")


@pytest.fixture(autouse=True)
def _impatient(monkeypatch):
    """The same pauses, shorter."""
    monkeypatch.setattr(module, "RETRY_SECONDS", 0.1)
    for pause in ("POLL_SECONDS", "SURVEY_SECONDS", "MISSING_STAGE_SURVEY_SECONDS"):
        monkeypatch.setattr(module, pause, 0.05)
    for pause in ("WAIT_SECONDS", "LOST_REPLICA_SECONDS", "MAX_SECONDS"):
        monkeypatch.setattr(retry_rules, pause, 0.1)


@pytest.fixture
def args(tmp_path):
    return ApiArgs.model_validate({"families": [{"name": "miniature"}], "data": str(tmp_path)})


def failing(step, *errors):
    """A stage whose answer to this step is one error after the other, and then what it should be."""
    left = list(errors)

    async def act(order, stop):
        if order.step == step and left:
            raise left.pop(0)

    return act


def outcome(args, stages, monkeypatch, **config):
    async def run():
        async with working(args, stages, monkeypatch, **config) as dispatcher:
            return await ended(dispatcher, ask(dispatcher, 1))

    return asyncio.run(run())


def test_a_job_is_made_step_by_step_and_published(args, monkeypatch):
    stages = Stages()
    job = outcome(args, stages, monkeypatch)
    assert (job.status, stages.runs) == (COMPLETED, ["prompt", "draft", "doubled", "refined", "video"])
    assert [receipt["step"] for receipt in job.receipts] == stages.runs and job.output["frames_digest"] == "frames"


def test_a_job_that_waits_for_another_starts_after_it(args, monkeypatch):
    async def run():
        async with working(args, stages, monkeypatch) as dispatcher:
            source = new_job(1)
            waiting = replace(new_job(2, seed=2), shown={WAITING_FOR: [source.id]}, awaited=(AwaitedVideo(source.id, "latents"),))
            with dispatcher.storage.database.write():
                for job in (waiting, source):
                    dispatcher.storage.jobs.create(job)
            return await ended(dispatcher, source.id), await ended(dispatcher, waiting.id)

    stages = Stages()
    source, waiting = asyncio.run(run())
    assert (waiting.status, waiting.attempt, waiting.waiting_for) == (COMPLETED, 1, []) and waiting.started_at >= source.completed_at


def test_another_family_makes_the_first_frame(args, monkeypatch):
    both = args.model_copy(update={"families": [*args.families, FamilyArgs(name="aiprod", weights="random")]})

    async def run():
        async with working(both, stages, monkeypatch) as dispatcher:
            job, _ = dispatcher.storage.jobs.create(new_job(1, first_frame_model="aiprod"))
            return await ended(dispatcher, job.id)

    stages = Stages()
    job = asyncio.run(run())
    assert job.status == COMPLETED and stages.runs.index("still") < stages.runs.index("first_frame")
    assert WeightFingerprints.from_text(job.fingerprint).own["aiprod.denoiser"] == "weights"


@pytest.mark.parametrize("lost", [UnavailableError("a stage stopped"), BackPressureError(1, 1)], ids=lambda e: type(e).__name__)
def test_a_step_whose_stage_is_lost_or_full_runs_again_alone(lost, args, monkeypatch):
    stages = Stages(failing("refined", lost, lost))
    job = outcome(args, stages, monkeypatch)
    assert job.status == COMPLETED
    assert stages.runs == ["prompt", "draft", "doubled", "refined", "refined", "refined", "video"]


def test_a_job_fails_after_max_attempts_lost_workers(args, monkeypatch):
    stages = Stages(failing("draft", *[UnavailableError("gone")] * 99))
    job = outcome(args, stages, monkeypatch, max_attempts=3)
    assert (job.status, job.error["code"], stages.runs.count("draft")) == (FAILED, "worker_lost", 3)


@pytest.mark.parametrize(
    "absent",
    [UnavailableError("model miniature is not running yet"), ActorDiedError(), BackPressureError(1, 1)],
    ids=lambda e: type(e).__name__,
)
def test_a_job_waits_for_a_family_that_is_not_running(absent, args, monkeypatch):
    stages = Stages()
    stages.failures = [absent] * 8
    job = outcome(args, stages, monkeypatch, max_attempts=2)
    assert job.status == COMPLETED and stages.failures == []


def test_a_rollout_uses_up_no_tries(args, monkeypatch):
    changing = failing("draft", *[WeightsChangedError("other weights")] * 8)
    assert outcome(args, Stages(changing), monkeypatch, max_attempts=2).status == COMPLETED


def test_a_refused_job_is_planned_again_for_the_new_weights_and_keeps_earlier_results(args, monkeypatch):
    asked = []

    async def refuse_the_old(order, stop):
        asked.append((order.step, order.job.fingerprint, order.job.identity))
        if order.call.stage == "denoiser" and order.job.fingerprint != "new":
            raise WeightsChangedError("other weights", stage="denoiser", fingerprint="new")

    stages = Stages(refuse_the_old)
    job = outcome(args, stages, monkeypatch, max_attempts=1)
    assert (job.status, job.attempt) == (COMPLETED, 2)
    assert stages.runs == ["prompt", "draft", "draft", "doubled", "refined", "video"]
    assert [fingerprint for _, fingerprint, _ in asked] == ["weights", "weights", "new", "weights", "weights", "weights"]
    (_, _, old), (_, _, new) = [step for step in asked if step[0] == "draft"]
    assert old != new and WeightFingerprints.from_text(job.fingerprint or "") == WeightFingerprints("weights", {"denoiser": "new"})


def going_away(calls, monkeypatch, *, times=9, told=SLOW_DOWN):
    """An artifact store that refuses so many of each of these calls, for files of videos and for what is there of steps; the refused."""
    refused = []

    def patched(name):
        real = getattr(obstore, name)

        def call(store, key, *rest):
            if refused.count(name) < times and (name == "head" or key.startswith("videos/")):
                refused.append(name)
                raise told
            return real(store, key, *rest)

        return call

    for name in calls:
        monkeypatch.setattr(obstore, name, patched(name))
    return refused


@pytest.mark.parametrize("calls", [("put",), ("put", "head"), ("copy",)], ids=["to publish", "to find what is kept", "to take over"])
def test_a_job_waits_for_an_artifact_store_that_is_away(calls, args, monkeypatch):
    refused = going_away(calls, monkeypatch)

    async def run():
        async with working(args, Stages(), monkeypatch, max_attempts=2) as dispatcher:
            return [await ended(dispatcher, ask(dispatcher, number)) for number in (1, 2)]

    assert [(job.status, job.error) for job in asyncio.run(run())] == [(COMPLETED, None)] * 2
    assert Counter(refused) == dict.fromkeys(calls, 9)


def test_a_job_fails_when_the_store_keeps_refusing_and_its_steps_run_once(args, monkeypatch):
    refused = going_away(("put",), monkeypatch, times=999, told=PermissionDeniedError("403"))
    stages = Stages()
    job = outcome(args, stages, monkeypatch, max_attempts=3, refused_seconds=0.1)
    assert (job.status, job.error["code"], job.attempt) == (FAILED, "store_refused", 3)
    assert "operator" in job.error["message"] and "403" not in job.error["message"]
    assert stages.runs == ["prompt", "draft", "doubled", "refined", "video"] and len(refused) == 3


def test_a_job_completes_when_the_store_is_corrected_in_time(args, monkeypatch):
    going_away(("put",), monkeypatch, times=3, told=PermissionDeniedError("403"))
    stages = Stages()
    job = outcome(args, stages, monkeypatch, refused_seconds=0.1)
    assert (job.status, job.attempt) == (COMPLETED, 4)
    assert stages.runs == ["prompt", "draft", "doubled", "refined", "video", "video"], "what was kept is not made again"


def test_an_error_of_the_request_is_shown_to_the_client(args, monkeypatch):
    told = outcome(args, Stages(failing("draft", NumericalError("lower guidance_scale"))), monkeypatch)
    assert told.error == {"code": "not_finite", "message": "lower guidance_scale"}


def test_an_error_of_the_server_hides_its_folders(args, monkeypatch):
    job = outcome(args, Stages(failing("draft", CheckpointError("/srv/weights/x.safetensors is torn"))), monkeypatch)
    assert job.error["code"] == "internal" and "/srv" not in job.error["message"]


def test_a_damaged_result_is_made_again(args, monkeypatch):
    async def run():
        stages = Stages()
        async with working(args, stages, monkeypatch) as dispatcher:
            await ended(dispatcher, ask(dispatcher, 1))
            for key in dispatcher.storage.artifacts.keys_under("steps"):
                dispatcher.storage.artifacts.put(key, b"")
            stages.cache, stages.runs = type(stages.cache)(), []
            return await ended(dispatcher, ask(dispatcher, 2, seed=4)), stages.runs

    job, runs = asyncio.run(run())
    assert job.status == COMPLETED and runs[-5:] == ["prompt", "draft", "doubled", "refined", "video"]


def test_an_equal_request_copies_the_finished_video(args, monkeypatch):
    async def run():
        stages = Stages()
        async with working(args, stages, monkeypatch) as dispatcher:
            first = await ended(dispatcher, ask(dispatcher, 1))
            stages.runs = []
            second = await ended(dispatcher, ask(dispatcher, 2))
            Eraser(dispatcher.storage).erase([first.id])
            return second, dispatcher.storage.artifacts.get(f"{second.output['prefix']}/video"), stages.runs

    second, video, runs = asyncio.run(run())
    assert (runs, video) == ([], b"video")
    assert [receipt["cache_hit"] for receipt in second.receipts if receipt["step"] == "video"] == [True]


def test_a_text_that_an_earlier_job_had_written_is_told_again(args, monkeypatch):
    async def run():
        async with working(args, Stages(), monkeypatch) as dispatcher:
            await ended(dispatcher, ask(dispatcher, 1))
            return await ended(dispatcher, ask(dispatcher, 2, seed=4))

    receipts = asyncio.run(run()).receipts
    assert [receipt["step"] for receipt in receipts] == ["prompt", "draft", "doubled", "refined", "video"]
    kept = [receipt for receipt in receipts if receipt["cache_hit"]]
    assert [(receipt["step"], receipt.get("text")) for receipt in kept] == [("prompt", "a text")]


def test_a_report_after_the_finish_is_still_recorded(args, monkeypatch):
    async def run():
        stages = Stages()
        stages.late_by = 1.0
        async with working(args, stages, monkeypatch) as dispatcher:
            job = await ended(dispatcher, ask(dispatcher, 1))
            await asyncio.sleep(2.0)
            video = dispatcher.storage.artifacts.get(f"{job.output['prefix']}/video")
            stages.runs = []
            assert (await ended(dispatcher, ask(dispatcher, 2))).status == COMPLETED
            return video, stages.runs

    assert asyncio.run(run()) == (b"video", [])  # and it answers the same request


def test_a_video_deleted_while_it_is_made_leaves_no_files(args, monkeypatch):
    begun = asyncio.Event()

    async def slow(order, stop):
        """Decodes for two more seconds after it was told to stop, and then publishes all the same."""
        if order.step == "video":
            begun.set()
            await stop.wait()
            await asyncio.sleep(2)

    async def run():
        stages = Stages(slow)
        async with working(args, stages, monkeypatch) as dispatcher:
            video_id = ask(dispatcher, 1)
            await asyncio.wait_for(begun.wait(), 20)
            storage = dispatcher.storage
            await asyncio.to_thread(storage.jobs.cancel, "a", video_id)
            was_here = await dispatcher.cancel(video_id)
            Eraser(storage).erase([video_id])
            stages.act, stages.runs = None, []
            again = await ended(dispatcher, ask(dispatcher, 2))
            assert again.status == COMPLETED
            return was_here, storage.artifacts.keys_under(f"videos/{video_id}"), stages.runs.count("video")

    assert asyncio.run(run()) == (True, [], 1)


def test_a_report_for_a_deleted_job_is_refused_and_its_files_are_removed(args, monkeypatch):
    orders = []

    async def remember(order, stop):
        orders.append(order)

    async def run():
        stages = Stages(remember)
        async with working(args, stages, monkeypatch) as dispatcher:
            job = await ended(dispatcher, ask(dispatcher, 1))
            Eraser(dispatcher.storage).erase([job.id])
            await stages.end("vae_decoder", orders[-1])  # the decoder publishes once more, and says so
            assert orders[-1].job is not None
            still_wanted = await dispatcher.report(Report(orders[-1].job, "video", "vae_decoder"))
            return still_wanted, dispatcher.storage.artifacts.keys_under(f"videos/{job.id}")

    assert asyncio.run(run()) == (False, [])


def test_a_stopped_dispatcher_returns_its_jobs_to_the_queue(args, monkeypatch):
    begun = asyncio.Event()

    async def wait(order, stop):
        if order.step == "draft":
            begun.set()
            await stop.wait()
            raise UnavailableError("stopped")

    async def run():
        stages = Stages(wait)
        async with working(args, stages, monkeypatch) as dispatcher:
            video_id = ask(dispatcher, 1)
            await asyncio.wait_for(begun.wait(), 20)
        left = dispatcher.storage.jobs.get(video_id)
        stages.act = None
        async with working(args, stages, monkeypatch) as dispatcher:
            return left, await ended(dispatcher, video_id), stages.runs

    left, job, runs = asyncio.run(run())
    assert left.status == "queued" and job.status == COMPLETED and runs.count("prompt") == 1


def test_python_collects_a_stopped_dispatcher_in_silence(args, monkeypatch, recwarn):
    """It calls the destructor again, which Serve has awaited."""
    outcome(args, Stages(), monkeypatch)
    gc.collect()
    assert [str(warning.message) for warning in recwarn if "never awaited" in str(warning.message)] == []


def test_a_report_for_another_dispatchers_job_is_answered_and_writes_nothing(args, monkeypatch):
    jobs = open_storage(args).jobs
    jobs.create(new_job(1))
    job = jobs.claim("another dispatcher", 60, ["miniature"])
    message = Report(ForJob(Claim.of(job), "", "weights", "identity", "scope"), "draft", "denoiser", done=1, total=4)

    async def run():
        async with working(args, Stages(), monkeypatch) as dispatcher:
            while_it_is_made = await dispatcher.report(message)
            assert jobs.get(job.id) == job
            jobs.cancel("a", job.id)
            return while_it_is_made, await dispatcher.report(message)

    assert asyncio.run(run()) == (True, False)


def test_a_job_keeps_its_claim_when_a_stage_is_lost_and_only_then_looks_for_a_kept_state(args, monkeypatch):
    orders = []

    async def lose_once(order, stop):
        if order.step == "draft":
            orders.append((order.job.claim.attempt, order.job.is_repeated))
            if len(orders) == 1:
                raise UnavailableError("a stage stopped")

    job = outcome(args, Stages(lose_once), monkeypatch)
    assert (job.status, job.workers_lost) == (COMPLETED, 1)
    assert orders == [(1, False), (1, True)]


def test_a_stopped_dispatcher_holds_a_job_until_its_stage_has_stopped(args, monkeypatch):
    """Else the next dispatcher would have the same step computed beside it."""
    begun, held = asyncio.Event(), []

    async def stop_slowly(order, stop):
        begun.set()
        await stop.wait()
        await asyncio.sleep(0.3)
        held.append(stages.dispatcher.storage.jobs.is_held(order.job.claim))
        raise UnavailableError("stopped")

    async def run():
        async with working(args, stages, monkeypatch) as dispatcher:
            ask(dispatcher, 1)
            await asyncio.wait_for(begun.wait(), 20)

    stages = Stages(stop_slowly)
    asyncio.run(run())
    assert held == [True]
