"""Test that the result cache stores a step's result and returns it unchanged to another job."""

import threading
import time
from concurrent.futures import Future

import torch

from aiprod_components.tensors import Latents
from deployments.jobs.records import Claim
from deployments.messages.envelope import LARGE_BYTES, Envelope
from deployments.messages.orders import CachedStep, ForJob
from deployments.replica import result_cache
from deployments.replica import result_cache as module
from deployments.replica.result_cache import ResultCache
from deployments.storage.artifacts import ArtifactStore
from tests.support.receipts import receipt


def test_another_job_finds_a_result_without_receipts_in_memory_and_in_the_store(tmp_path):
    made, asking = (ForJob(Claim(f"video_{name}", 1, "owner"), f"file://{tmp_path}", "f", "identity", "tenant") for name in "ab")
    cache = ResultCache()
    written = cache.keep(Envelope.of("an enhanced prompt", receipts=(receipt("enhanced", "prompt_enhancer"),)), made)
    assert written.result(timeout=60) > 0
    for place in (cache, ResultCache()):
        found = place.fetch(CachedStep(made.location), asking)
        assert (found.open(), found.receipts) == ("an enhanced prompt", ())


def test_latents_that_another_replica_has_sampled_anew_are_read_from_their_file(tmp_path):
    job = ForJob(Claim("video_a", 1, "owner"), f"file://{tmp_path}", "f", "identity", "tenant")
    decoder = ResultCache()
    for value in (1.0, 2.0):
        ResultCache().keep(Envelope.of(Latents(torch.full((1, 1, 1, 1, 1), value)), receipts=()), job).result(timeout=60)
        assert decoder.fetch(CachedStep(job.location), job).open().video.item() == value


def test_a_result_is_reported_once_its_file_is_complete(tmp_path):
    job = ForJob(Claim("video_a", 1, "owner"), f"file://{tmp_path}", "f", "identity", "tenant")
    assert ResultCache().keep(Envelope.of("a prompt", receipts=()), job).result(timeout=60) == (tmp_path / job.location).stat().st_size


def test_a_large_result_is_written_after_it_was_passed_on(tmp_path, monkeypatch):
    begun, write = Future(), module.to_bytes
    monkeypatch.setattr(module, "to_bytes", lambda sealed: (begun.set_result(time.monotonic()), write(sealed))[1])
    cache, job = ResultCache(), ForJob(Claim("video_a", 1, "owner"), f"file://{tmp_path}", "f", "identity", "tenant")
    asked = time.monotonic()
    cache.keep(Envelope.of("a prompt" * LARGE_BYTES, receipts=()), job)
    assert begun.result(timeout=60) - asked >= module.WRITE_DELAY_SECONDS


def test_files_do_not_pile_up_before_a_slow_store(tmp_path, monkeypatch):
    job = ForJob(Claim("video_a", 1, "owner"), f"file://{tmp_path}", "f", "identity", "tenant")
    cache = ResultCache()
    answering = threading.Event()
    written = []
    monkeypatch.setattr(result_cache, "MAX_UNWRITTEN_BYTES", 1)
    monkeypatch.setattr(ArtifactStore, "put", lambda self, key, data, **_: answering.wait(60) and written.append((key, data)))
    results = [cache.keep(Envelope.of("a prompt", receipts=()), job) for _ in range(2)]
    cache.put_later(job.artifacts, "preview", bytes)
    cache.put_later(job.artifacts, "state", lambda: b"old")
    newest = cache.put_later(job.artifacts, "state", lambda: b"new")
    answering.set()
    newest.result(60)
    assert [each.result(60) > 0 for each in results] == [True, False]
    assert [data for key, data in written if key == "state"] == [b"new"]
