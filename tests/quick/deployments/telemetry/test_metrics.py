"""The page of metrics, from jobs, webhooks and leases of real dispatchers."""

import asyncio
import threading
from dataclasses import replace

import pytest
from prometheus_client.parser import text_string_to_metric_families

from aiprod_components.errors import NumericalError, WeightsChangedError
from aiprod_components.media.output.technical_check import DETECTORS
from deployments.api.metrics_page import VERSION, render_metrics
from deployments.config.settings import ApiArgs
from deployments.dispatcher.dispatcher import Dispatcher
from deployments.dispatcher.job_run import JobRun
from deployments.jobs.records import COMPLETED, Claim
from deployments.messages.orders import ForJob, Report
from deployments.service.problems import JOB_STATUS
from deployments.storage.stores import open_storage
from deployments.telemetry.metric_table import DISPATCHER_METRICS, METRICS
from deployments.version import RELEASE
from testbed.servers.api import make_api
from testbed.servers.serve_stand_in import ServeStandIn
from tests.support.deployments.api.databases import add_empty_database
from tests.support.deployments.listening import saying, serving
from tests.support.deployments.stages_here import Stages, abandon, ask, ended, new_job, working
from tests.support.nobody import NOBODY
from tests.support.receipts import receipt

DENOISER = {"name": "denoiser", "replicas": 2, "running": 1, "queued": 3, "busy": 0.5}
GRAPH = {"families": {"miniature": {"stages": [DENOISER]}}, "paused": False, "head_silent_seconds": 0}


@pytest.fixture
def args(tmp_path):
    outgoing = {"enabled": True, "allow_networks": ["127.0.0.0/8"]}
    return ApiArgs.model_validate({"families": [{"name": "miniature"}], "data": str(tmp_path), "outgoing": outgoing})


class Page:
    """A page, read as Prometheus reads it."""

    def __init__(self, text):
        self.samples = [sample for family in text_string_to_metric_families(text.decode()) for sample in family.samples]

    def value(self, name, **labels):
        """Add up all series that have these labels."""
        return sum(sample.value for sample in self.samples if sample.name == name and labels.items() <= sample.labels.items())

    def labels(self, name):
        return {label for sample in self.samples if sample.name == name for label in sample.labels}


async def page_of(args, *dispatchers):
    counters = [await dispatcher.figures() for dispatcher in dispatchers]
    gauges = await asyncio.to_thread(dispatchers[0].storage.gauges.read)
    return Page(
        render_metrics(gauges, args=args, applications={"miniature": "RUNNING", "api": "DEPLOYING"}, graph=GRAPH, counters=counters)
    )


def measured(args, stages, monkeypatch, jobs=1):
    """The page after so many jobs, one after the other."""

    async def run():
        async with working(args, stages, monkeypatch) as dispatcher:
            for number in range(jobs):
                await ended(dispatcher, ask(dispatcher, number))
            page = await page_of(args, dispatcher)
            for _ in range(100):  # a job is counted just after its end is written
                if page.value("aiprod_jobs_ended_total") >= jobs:
                    break
                await asyncio.sleep(0.02)
                page = await page_of(args, dispatcher)
            return page

    return asyncio.run(run())


def test_what_jobs_took_and_found_is_counted(args, monkeypatch):
    found = measured(args, Stages(), monkeypatch, jobs=2)
    assert found.value("aiprod_jobs_ended_total", family="miniature", status=COMPLETED, reason="") == 2
    assert found.value("aiprod_attempts_total", outcome=COMPLETED) == 2
    assert found.value("aiprod_job_seconds_count", pipeline="ti2vid_two_stages") == 2
    assert found.value("aiprod_job_wait_seconds_count", family="miniature") == 2
    # The second one was the same video.
    assert found.value("aiprod_stage_run_seconds_count", stage="denoiser") == 1
    assert found.value("aiprod_stage_run_seconds_sum", stage="denoiser") == pytest.approx(0.1)
    assert found.value("aiprod_cache_hits_total", stage="vae_decoder") == 1
    assert found.value("aiprod_findings_total", family="miniature", kind="cut") == 2
    assert found.value("aiprod_object_store_bytes_total", kind="step") == found.value("aiprod_kept_bytes") > 0
    assert found.value("aiprod_object_store_bytes_total", kind="video") == len("thumbnailspritesheetvideo")


def test_every_series_is_there_before_the_first_job(args, monkeypatch):
    def series(found):
        return {(each.name, *sorted((each.labels | {"dispatcher": ""}).items())) for each in found.samples}

    before = measured(args, Stages(), monkeypatch, jobs=0)
    assert series(before) == series(measured(args, Stages(), monkeypatch, jobs=2))
    counted = {name for metric in DISPATCHER_METRICS if metric.kind != "gauge" for name in metric.series}
    assert {(each.name, each.value) for each in before.samples if each.name in counted} == {(name, 0) for name in counted}
    assert {each.labels.get("reason") for each in before.samples} >= {*JOB_STATUS, "internal", "engine_failed"}
    assert {each.labels.get("kind") for each in before.samples} >= DETECTORS.keys()


def test_a_removed_model_has_its_series_before_its_jobs_fail(args, monkeypatch):
    add_empty_database(args.folder)
    open_storage(args).jobs.create(replace(new_job(1), family="gone"))
    labels = {("family", "gone"), ("reason", "model_not_found")}

    async def run():
        async with working(args, Stages(), monkeypatch) as dispatcher, asyncio.timeout(30):
            while True:
                samples = (await page_of(args, dispatcher)).samples
                if values := {each.value for each in samples if labels <= each.labels.items()}:
                    return values

    assert asyncio.run(run()) == {0}


def test_a_failed_job_is_counted_by_its_errors_code(args, monkeypatch):
    async def act(order, stop):
        raise NumericalError("not finite")

    found = measured(args, Stages(act), monkeypatch)
    assert found.value("aiprod_jobs_ended_total", status="failed", reason="not_finite") == 1
    assert found.value("aiprod_job_seconds_count") == 0


def test_a_requeued_attempt_and_a_refused_webhook_are_counted(args, monkeypatch):
    refusals = [WeightsChangedError("other weights")]

    async def act(order, stop):
        if refusals:
            raise refusals.pop()

    async def run():
        async with serving(saying(status="410 Gone")) as receiver, working(args, Stages(act), monkeypatch) as dispatcher:
            await ended(dispatcher, ask(dispatcher, 1, webhook_url=f"http://127.0.0.1:{receiver.port}/"))
            while not (page := await page_of(args, dispatcher)).value("aiprod_webhook_deliveries_total", result="given_up"):
                await asyncio.sleep(0.05)
            return page

    found = asyncio.run(run())
    assert found.value("aiprod_attempts_total", outcome="put_back") == found.value("aiprod_attempts_total", outcome=COMPLETED) == 1
    assert found.value("aiprod_webhooks", state="given_up") == 1


def test_what_waits_is_read_from_the_database(args, monkeypatch):
    async def run():
        stages = Stages()
        stages.cluster.draining = True
        async with working(args, stages, monkeypatch) as dispatcher:
            for number in range(3):
                ask(dispatcher, number)
            job = dispatcher.storage.jobs.claim("somebody", 60, ["miniature"])
            assert dispatcher.storage.jobs.report(Claim.of(job))
            dispatcher.storage.jobs.cancel("a", ask(dispatcher, 3, webhook_url=f"{NOBODY}/hook"))
            await asyncio.sleep(0.2)
            return await page_of(args, dispatcher)

    found = asyncio.run(run())
    assert found.value("aiprod_queue_jobs", family="miniature", status="queued") == 2
    assert found.value("aiprod_queue_jobs", family="miniature", status="in_progress") == 1
    assert 0.2 <= found.value("aiprod_queue_oldest_wait_seconds", family="miniature") < 60
    assert found.value("aiprod_queue_limit_jobs") == 10_000
    assert found.value("aiprod_webhooks", state="waiting") == 1
    assert (found.value("aiprod_stage_replicas", stage="denoiser"), found.value("aiprod_stage_jobs", state="queued")) == (2, 3)
    assert (found.value("aiprod_application_running", application="miniature"), found.value("aiprod_dispatchers")) == (1, 1)
    assert found.value("aiprod_application_running", application="api") == 0


def test_an_expired_lease_is_counted_once(args, monkeypatch):
    async def run():
        video_id = abandon(args, 1)
        async with working(args, Stages(), monkeypatch) as dispatcher:
            await ended(dispatcher, video_id)
            return await page_of(args, dispatcher)

    found = asyncio.run(run())
    assert found.value("aiprod_lease_losses_total", reason="expired") == 1
    assert found.value("aiprod_lease_losses_total", reason="taken") == 0


def test_a_finished_step_is_counted_also_when_its_job_is_over(args, monkeypatch):
    made = receipt("draft", queued_seconds=0.5, run_seconds=2.0, host_seconds=3.0, gpus=4)

    async def run():
        async with working(args, Stages(), monkeypatch) as one:
            two = Dispatcher(args, cluster=ServeStandIn())
            job = ForJob(Claim("video_1", 1, one.owner), "file:///nowhere", "f", "i", "s", family="miniature")
            await one.report(Report(job, "draft", "denoiser", receipt=made, batches=(1, 2, 2)))
            return await page_of(args, one, two)

    found = asyncio.run(run())
    assert found.value("aiprod_stage_run_seconds_sum", stage="denoiser") == 2.0
    assert found.value("aiprod_stage_queued_seconds_sum", stage="denoiser") == 0.5
    assert found.value("aiprod_stage_host_seconds_sum", stage="denoiser") == 3.0
    assert found.value("aiprod_gpu_seconds_total", family="miniature", stage="denoiser") == 8.0
    assert (found.value("aiprod_batch_size_count"), found.value("aiprod_batch_size_sum")) == (3, 5)
    assert found.value("aiprod_dispatchers") == 2


def test_the_page_names_the_version(args, monkeypatch):
    assert measured(args, Stages(), monkeypatch, jobs=0).value("aiprod_build_info", version=VERSION) == 1
    assert VERSION.startswith(RELEASE)


def test_series_have_no_tenant_or_prompt_and_are_in_the_table(args, monkeypatch):
    found = measured(args, Stages(), monkeypatch)
    table = {name: set(metric.labels) for metric in METRICS for name in metric.series}
    for sample in found.samples:
        assert set(sample.labels) - {"dispatcher", "le"} == table[sample.name], sample
    assert not any("red ball" in str(sample) for sample in found.samples)


def test_the_page_is_for_the_operator(tmp_path):
    add_empty_database(tmp_path)
    api = make_api(tmp_path, keys=True)
    answers = {scope: api.client(api.key("a", scope)).get("/metrics") for scope in ("metrics", "read", "write")}
    assert {scope: answer.status_code for scope, answer in answers.items()} == {"metrics": 200, "read": 403, "write": 403}
    assert api.client().get("/metrics").status_code == 401
    assert api.client(api.key("a", "metrics")).get("/v1/videos").status_code == 403
    assert answers["metrics"].headers["content-type"].startswith("text/plain; version=")


def test_without_keys_the_page_is_for_this_machine(tmp_path):
    add_empty_database(tmp_path)
    api = make_api(tmp_path)
    assert api.client().get("/metrics").status_code == 200
    assert api.client().get("/metrics", headers={"host": "evil.example"}).status_code == 401


@pytest.mark.parametrize("meanwhile", ["the claims are held", "the job is cancelled"])
def test_a_completed_attempt_is_counted_even_if_the_databases_answer_is_lost(meanwhile, args, monkeypatch):
    async def run():
        async with working(args, Stages(), monkeypatch) as dispatcher:
            jobs, written, answered, unheld = dispatcher.storage.jobs, threading.Event(), threading.Event(), threading.Semaphore(0)
            finish, heartbeat = JobRun.finish, jobs.heartbeat

            def slow(*given):
                is_written = finish(*given)
                written.set()
                answered.wait(30)
                return is_written

            def counted(claims, seconds):
                if not (held := heartbeat(claims, seconds)):
                    unheld.release()
                return held

            monkeypatch.setattr(JobRun, "finish", slow)
            monkeypatch.setattr(jobs, "heartbeat", counted)
            video = ask(dispatcher, 1)
            assert await asyncio.to_thread(written.wait, 30)
            if meanwhile == "the claims are held":
                for _ in range(2):  # by the second heartbeat the dispatcher has acted on the first
                    assert await asyncio.to_thread(unheld.acquire, timeout=30)
                answered.set()
            else:
                asyncio.get_running_loop().call_later(0.2, answered.set)
                assert await dispatcher.cancel(video), "it is still here"
            while await dispatcher.sent_steps([video]):
                await asyncio.sleep(0.01)
            return await page_of(args, dispatcher)

    page = asyncio.run(run())
    assert page.value("aiprod_attempts_total") == page.value("aiprod_attempts_total", outcome="completed") == 1
    assert page.value("aiprod_lease_losses_total") == 0
