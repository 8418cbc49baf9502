"""Test that moderation scorers return valid scores for texts and images, or raise an error."""

import asyncio

import openai
import pytest
import torch
from PIL import Image
from pydantic import ValidationError

from aiprod_components.errors import ConfigError, ModeratorError
from aiprod_components.media.output.encode import encode_chunks
from aiprod_components.media.output.previews import encode_preview
from aiprod_components.media.samples import sample_generated, sample_upload
from aiprod_components.values import Footage
from deployments.config.moderation import ModerationArgs, ScorerArgs
from deployments.moderation.scorers import make_scorer
from tests.support.deployments.moderation.stand_in import verdict
from tests.support.published import published
from tests.support.whole_server import SHORT, whole_server

PICTURE = Image.new("RGB", (8, 8), "red")
SENTIMENT, IMAGENET = "distilbert/distilbert-base-uncased-finetuned-sst-2-english", "microsoft/resnet-50"
NONSENSE = {
    "an error": lambda item: (500, verdict(item)[1]),
    "a redirect": lambda item: (302, verdict(item)[1]),
    "a page": lambda item: (200, b"<html>Welcome</html>"),
    "no body": lambda item: (200, b""),
    "no result": lambda item: (200, b'{"results": []}'),
    "an empty result": lambda item: (200, b'{"results": [{}]}'),
    "a word for a boolean": lambda item: (200, verdict(item)[1].replace(b'"flagged": false', b'"flagged": "no"')),
    "null for a boolean": lambda item: (200, verdict(item)[1].replace(b'"flagged": false', b'"flagged": null')),
    "not a number": lambda item: verdict(item, category_scores={"violence": float("nan")}),
    "a negative score": lambda item: verdict(item, category_scores={"violence": -1}),
    "no score of a refused label": lambda item: verdict(item, category_scores={"hate": 0.0}),
    "a refused label that was not applied": lambda item: verdict(item, category_applied_input_types={"violence": [], "sexual": ["image"]}),
    "a verdict on text": lambda item: verdict("text"),
    "no answer": lambda item: None,
}


def score(item, **args):
    return asyncio.run(make_scorer(ScorerArgs(**args), "text" if isinstance(item, str) else "pictures").score(item))


def test_a_server_is_asked_as_openais_client_asks(moderator, monkeypatch):
    monkeypatch.setenv("MODERATION_KEY", "sk-1")
    for item in ("ein roter Ball ☃", PICTURE):
        score(item, url=moderator.url, model="omni-moderation-latest", key_variable="MODERATION_KEY")
    ours = list(moderator.requests)
    image = openai.types.ModerationImageURLInputParam(type="image_url", image_url={"url": ours[1][2]["input"][0]["image_url"]["url"]})
    with openai.OpenAI(base_url=moderator.url, api_key="sk-1") as client:
        for given in ("ein roter Ball ☃", [image]):
            client.moderations.create(input=given, model="omni-moderation-latest")
    assert moderator.requests[2:] == ours


@pytest.mark.parametrize("answer", NONSENSE)
def test_nonsense_is_no_verdict_and_the_error_names_no_address(moderator, answer):
    moderator.on_image = NONSENSE[answer]
    with pytest.raises(ModeratorError, match="nothing is shown unchecked") as raised:
        score(PICTURE, url=moderator.url, refuse={"violence": 0.5})
    assert "127.0.0.1" not in raised.value.message


@pytest.mark.parametrize("scores", [{}, {"violence": None}])
def test_a_result_without_any_score_passes_nothing(moderator, scores):
    moderator.on_text = lambda item: verdict(item, category_scores=scores)
    with pytest.raises(ModeratorError, match="gave the text no score"):
        score("a ball", url=moderator.url)


@pytest.mark.slow
def test_a_classifier_that_cannot_pad_reads_the_end_of_a_long_text(tmp_path):
    from tokenizers import Tokenizer, models, pre_tokenizers
    from transformers import GPT2Config, GPT2ForSequenceClassification, PreTrainedTokenizerFast

    words = Tokenizer(models.WordLevel({"ball": 0, "fight": 1}, unk_token="ball"))
    words.pre_tokenizer = pre_tokenizers.Whitespace()
    PreTrainedTokenizerFast(tokenizer_object=words, model_max_length=8).save_pretrained(tmp_path)
    torch.manual_seed(0)
    network = GPT2ForSequenceClassification(GPT2Config(vocab_size=2, n_embd=8, n_layer=1, n_head=1, n_positions=8)).eval()
    network.save_pretrained(tmp_path)
    windows = [network(torch.tensor([tokens])).logits.softmax(-1)[0].tolist() for tokens in ([0] * 8, [0, 0, 1])]
    found = score("ball " * 8 + "fight", model=str(tmp_path), refuse={"LABEL_0": 1, "LABEL_1": 1}).category_scores
    assert list(found.values()) == pytest.approx(list(map(max, *windows, strict=True)))


@pytest.mark.parametrize(
    "given", [{}, {"text": {}}, {"text": {"model": "a/b"}}, {"text": {"url": "localhost"}}, {"picture": {"url": "http://a"}}]
)
def test_settings_that_would_check_nothing_are_refused(given):
    with pytest.raises(ValidationError):
        ModerationArgs.model_validate(given)


def test_a_missing_key_stops_the_start_and_is_not_repeated(moderator):
    with pytest.raises(ConfigError, match="key_variable") as raised:
        score("a ball", url=moderator.url, key_variable="sk-secret")
    assert "sk-secret" not in raised.value.message


def test_samples_are_the_first_frame_of_each_period_and_the_last():
    pixels = (torch.arange(40, dtype=torch.uint8) * 6).reshape(1, 40, 1, 1, 1).expand(1, 40, 32, 48, 3).contiguous()
    video = encode_chunks([pixels], frame_rate=16.0)

    def numbers(sampled):
        return [round(image.getpixel((0, 0))[1] / 6) for _, image in sampled]

    assert numbers(sample_generated(video, "video/mp4", per_second=1.0)) == [0, 16, 32, 39]
    assert numbers(sample_generated(video, "video/mp4", per_second=240.0)) == list(range(40))
    preview = encode_preview(pixels[0, ::4])  # lossy, and 120 ms a frame
    assert numbers(sample_generated(preview, "image/webp", per_second=2.0)) == pytest.approx([0, 20, 36], abs=1)
    assert numbers(sample_upload(Footage(video), per_second=1.0, seconds=60.0)) == [0, 13, 26, 39]
    assert numbers(sample_upload(Footage(video), per_second=1.0, seconds=0.5)) == [0, 8]


@pytest.mark.slow
def test_real_classifiers_by_name_pass_and_refuse_jobs(tmp_path):
    folders = [published(name) for name in (SENTIMENT, IMAGENET)]
    from transformers import pipeline

    text, hateful = {"model": SENTIMENT, "refuse": {"NEGATIVE": 0.9}}, "a horrible, ugly, disgusting ball"
    with whole_server(
        tmp_path, moderation={"text": text, "pictures": {"model": IMAGENET, "refuse": {"revolver, six-gun, six-shooter": 0.5}}}
    ) as server:
        good, bad = (server.make({**SHORT, "prompt": prompt}) for prompt in ("a lovely red ball", hateful))
        frame = next(sample_generated(server.client.download(good["id"]).data, "video/mp4", per_second=1.0))[1]
    assert (good["status"], good["stages"][-1]["verdict"]["checked"], bad["error"]["code"]) == ("completed", 2, "moderation_blocked")
    (expected,) = pipeline("text-classification", str(folders[0]))(hateful)
    assert bad["stages"][0]["verdict"]["scores"] == {
        expected["label"]: pytest.approx(expected["score"], abs=1e-4)
    }  # rounded to four digits

    seen = pipeline("image-classification", str(folders[1]))(frame)[0]
    with whole_server(tmp_path, moderation={"pictures": {"model": IMAGENET, "refuse": {seen["label"]: seen["score"] * 0.99}}}) as server:
        refused = server.make({**SHORT, "prompt": "a lovely red ball"})
    assert f"frame at 0.0 s ({seen['label']})" in refused["error"]["message"]

    assert score("wonderful " * 600 + "awful " * 400, **text).category_scores["NEGATIVE"] > 0.9  # beyond the 512 tokens that it reads
    with pytest.raises(ConfigError, match="did you mean NEGATIVE"):
        score("a ball", model=SENTIMENT, refuse={"NEGATIV": 0.5})
