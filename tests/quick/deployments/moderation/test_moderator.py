"""The moderator adds up exclusive labels, queues checks fairly, keeps to rate limits, and knows when it hangs."""

import asyncio
import json
import math
import sys
import threading
import tracemalloc

import numpy as np
import pytest
import torch
from PIL import Image

from aiprod_components.calls.checks import CheckFrames, CheckRequest
from aiprod_components.errors import ModeratorBusyError, ModeratorError, UnsupportedOptionError
from aiprod_components.media.output.npy import encode_npy
from aiprod_components.models import classifier
from aiprod_components.values import NPY_TYPE
from deployments.config.moderation import ScorerArgs
from deployments.config.settings import ApiArgs
from deployments.failures import requested_pause
from deployments.jobs.records import Claim
from deployments.messages.orders import ForJob, Order, Published
from deployments.moderation import scorers
from deployments.moderation.moderator import Moderator
from deployments.moderation.scorers import refused_together
from deployments.scheduling.job_priority import JobClass, JobPriority
from deployments.storage.artifacts import ArtifactStore, file_key
from tests.support.deployments.moderation.stand_in import verdict
from tests.support.published import published

WAVERING = {"porn": 0.45, "hentai": 0.40, "sensual": 0.13, "anime": 0.01, "normal": 0.01}
LIMITS = dict.fromkeys(("porn", "hentai", "sensual"), 0.5)


def score_image(model, limits):
    scorer = scorers.make_scorer(ScorerArgs(model=str(model), refuse=limits), "pictures")
    return asyncio.run(scorer.score(Image.new("RGB", (8, 8))))


def save_classifier(folder, logits, **config):
    """Save a real classifier that gives every picture these logits."""
    from transformers import ResNetConfig, ResNetForImageClassification

    sizes = {"embedding_size": 4, "hidden_sizes": [4], "depths": [1]}
    network = ResNetForImageClassification(ResNetConfig(**sizes, id2label=dict(enumerate(WAVERING)), **config))
    network.classifier[1].load_state_dict({"weight": torch.zeros(5, 4), "bias": logits})
    network.save_pretrained(folder)
    (folder / "preprocessor_config.json").write_text(json.dumps({"image_processor_type": "ViTImageProcessor"}))
    return folder


def start(folder, **text):
    return Moderator(ApiArgs(families=[{"name": "miniature"}], data=str(folder), moderation={"text": text}))


async def check(replica, *prompts, **priority):
    job = ForJob(Claim(f"video_{prompts[0]}", 1, "owner"), "", "", "", "", priority=JobPriority(**priority))
    sealed = await replica.run(Order("check_request", CheckRequest(prompts, (), 1.0), job))
    return sealed.receipts[-1]["verdict"]


class HeldClassifier:
    """A stand-in that scores nothing until it is let go."""

    labels = ("bad",)
    is_exclusive = False

    def __init__(self):
        self.seen = []
        self.entered = threading.Event()
        self.let_go = threading.Event()

    def score(self, text):
        self.seen.append(text)
        self.entered.set()
        self.let_go.wait(60)
        return [{"bad": 0.0}]


@pytest.fixture
def held(monkeypatch):
    model = HeldClassifier()
    monkeypatch.setattr(classifier, "Classifier", lambda *arguments, **options: model)
    yield model
    model.let_go.set()


def test_scores_are_added_up_only_where_labels_are_exclusive(tmp_path):
    scores = torch.tensor(list(WAVERING.values()))
    exclusive = score_image(save_classifier(tmp_path / "one", scores.log()), LIMITS)
    several = score_image(save_classifier(tmp_path / "any", scores.logit(), problem_type="multi_label_classification"), LIMITS)
    assert (exclusive.flagged, set(exclusive.categories), several.flagged) == (True, {"porn", "hentai"}, False)
    assert exclusive.category_scores == pytest.approx(several.category_scores, abs=1e-5)  # float32


@pytest.mark.parametrize(("porn", "sensual", "refused"), [(0.1, 0.7, set()), (0.25, 0.7, {"porn", "sensual"}), (0.3, 0.1, {"porn"})])
def test_a_lenient_label_does_not_count_towards_a_strict_limit(porn, sensual, refused):
    assert refused_together({"porn": porn, "sensual": sensual}, {"porn": 0.3, "sensual": 0.9}) == refused


@pytest.mark.parametrize("logit", [math.nan, -math.inf])
def test_a_score_that_is_not_finite_passes_nothing(tmp_path, logit):
    with pytest.raises(ModeratorError):
        score_image(save_classifier(tmp_path, torch.tensor([logit, 0, 0, 0, 9])), LIMITS)


def test_a_timm_model_names_the_package_that_it_needs(tmp_path, monkeypatch):
    (tmp_path / "config.json").write_text(json.dumps({"architecture": "vit_tiny_patch16_384", "pretrained_cfg": {}}))
    monkeypatch.setitem(sys.modules, "timm", None)
    with pytest.raises(UnsupportedOptionError, match=r"moderation\.pictures.*pip install timm"):
        score_image(tmp_path, LIMITS)


@pytest.mark.torchvision
def test_a_timm_model_scores_where_timm_is_installed():
    folder = published("timm/resnet18.a1_in1k")
    assert 0 < score_image(folder, {"balloon": 0.5}).category_scores["balloon"] < 0.5


def test_checks_take_turns_by_class_and_tenant(tmp_path, held, monkeypatch):
    async def inline(call, *arguments):
        return call(*arguments)

    async def run():
        replica = start(tmp_path, model=str(tmp_path), refuse={"bad": 0.5})
        eager = [check(replica, "eve", tenant="eve", head_start=600), check(replica, "eve 2", tenant="eve", head_start=600)]
        checks = asyncio.gather(*eager, check(replica, "batch", job_class=JobClass.BATCH), check(replica, "ada", tenant="ada"))
        await asyncio.sleep(0)
        held.let_go.set()
        await checks

    monkeypatch.setattr(asyncio, "to_thread", inline)  # so that they arrive in this order
    asyncio.run(run())
    assert held.seen == ["eve", "ada", "eve 2", "batch"]


def test_a_hung_classifier_is_unhealthy_even_after_its_job_was_cancelled(tmp_path, held, monkeypatch):
    async def run():
        replica = start(tmp_path, model=str(tmp_path), refuse={"bad": 0.5})
        task = asyncio.create_task(check(replica, "a ball"))
        await asyncio.to_thread(held.entered.wait)
        await replica.check_health()
        task.cancel()
        await asyncio.sleep(0)
        monkeypatch.setattr(scorers, "HUNG_TIMEOUT_FACTOR", 0)
        with pytest.raises(ModeratorError):
            await replica.check_health()
        held.let_go.set()
        await check(replica, "a star")
        await replica.check_health()

    asyncio.run(run())


@pytest.mark.parametrize("status", [429, 503])
def test_no_check_asks_a_server_during_the_pause_that_it_wants(tmp_path, moderator, status):
    async def run():
        replica = start(tmp_path, url=moderator.url)
        for prompt in ("a ball", "a star"):
            with pytest.raises(ModeratorBusyError) as raised:
                await check(replica, prompt)
            assert 3600 < requested_pause(raised.value) <= 7200

    moderator.on_text = lambda text: (status, b"{}")
    moderator.headers = {"retry-after": "7200"}
    asyncio.run(run())
    assert moderator.items == ["a ball"]


def test_a_check_with_more_items_than_the_rate_limit_goes_on_where_it_was(tmp_path, moderator):
    async def run():
        replica = start(tmp_path, url=moderator.url)
        with pytest.raises(ModeratorBusyError):
            await check(replica, *"abc")
        return await check(replica, *"abc")

    moderator.on_text = lambda text: verdict(text) if len(moderator.items) % 3 else (429, b"{}")
    assert (asyncio.run(run())["checked"], moderator.items) == (3, list("abcc"))


def test_a_file_of_raw_frames_is_not_held_while_its_samples_are_scored(tmp_path, moderator):
    args = ApiArgs(families=[{"name": "miniature"}], data=str(tmp_path), moderation=moderator.settings())
    data = encode_npy([np.zeros((4000, 64, 64, 3), np.uint8)])
    ArtifactStore(args.artifacts_url).put(file_key("videos/raw", "video"), data)
    call = CheckFrames(Published("videos/raw", {"video": (NPY_TYPE, len(data))}, ""), npy_frame_rate=4000.0)
    replica = Moderator(args)
    in_use = []
    moderator.on_image = lambda image: in_use.append(tracemalloc.get_traced_memory()[0]) or verdict(image)
    tracemalloc.start()
    try:
        asyncio.run(replica.run(Order("check_frames", call, None)))
    finally:
        tracemalloc.stop()
    assert in_use and max(in_use) < len(data) / 2


def test_an_account_without_credit_is_no_rate_limit(tmp_path, moderator):
    moderator.on_text = lambda text: (429, b'{"error": {"code": "insufficient_quota"}}')
    with pytest.raises(ModeratorError) as raised:
        asyncio.run(check(start(tmp_path, url=moderator.url), "a ball"))
    assert not isinstance(raised.value, ModeratorBusyError)
