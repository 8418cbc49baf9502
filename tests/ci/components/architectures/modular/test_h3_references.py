"""MiniMax-H3 takes a user's images, videos and audio as references."""

import asyncio
import json
from fractions import Fraction
from functools import cache

import numpy as np
import pytest
import torch
from diffusers.modular_pipelines.minimax_h3.modular_pipeline import resolve_canvas_size
from typer.testing import CliRunner

from aiprod.cli.main import app
from aiprod_client import VideoSettings, payloads
from aiprod_client.grpc_client import ask_for
from aiprod_components.architectures.modular.kinds import H3
from aiprod_components.architectures.modular.references import References
from aiprod_components.calls.images import Images
from aiprod_components.devices.detection import CPU
from aiprod_components.errors import InvalidRequestError
from aiprod_components.local import NoProgress
from aiprod_components.media.footage import probe_footage
from aiprod_components.pipelines.features.moderation import with_moderation_checks
from aiprod_components.pipelines.request.storage import dump_request
from aiprod_components.plan import describe
from aiprod_components.values import Footage, FootageShape
from deployments.outgoing import Outgoing, OutgoingPolicy
from deployments.service.parsing.body import Body
from deployments.service.parsing.media_downloads import download_media
from testbed.servers.one_process import OneProcess, Replicas
from tests.support.components.architectures.diffusers.asking import PROMPT, SEED, Served, pattern
from tests.support.components.architectures.diffusers.drafts import distance
from tests.support.components.architectures.modular.original import BODY, STEPS, frames_digest, load_original, run_original
from tests.support.components.architectures.modular.references import RATE, as_fields, clip, moving, read_by_diffusers, still, voice
from tests.support.components.media.audio import tone
from tests.support.components.media.clips import as_file
from tests.support.deployments.listening import saying, serving
from tests.support.parameters import slow_but
from tests.support.small_videos import run_steps
from tests.support.whole_server import whole_server

IMAGES, VIDEOS, AUDIOS = "reference_images", "reference_videos", "reference_sounds"


@cache
def mixed():
    """Its first video is silent and shorter than two clips of the VAE, and its second upright, with mono sound."""
    upright = clip(moving(39, height=96, width=64), sound=tone(1.5, rate=RATE, channels=1))
    return {IMAGES: [still()], VIDEOS: [clip(moving(18)), upright], AUDIOS: [voice(0.7)]}


# Diffusers drops no frame of these videos: they have 5 + a multiple of 17, or 18 to 21, which it pads.
FILES = {
    "mixed": mixed,
    "video": lambda: {VIDEOS: [clip(moving(22), sound=tone(1, rate=RATE))]},
    "short": lambda: {VIDEOS: [clip(moving(18))], AUDIOS: [voice(0.01)]},
    "sound": lambda: {IMAGES: [still()], AUDIOS: [voice(2, channels=1), voice(1)]},
    "too long": lambda: {VIDEOS: [clip(moving(150, width=128), sound=tone(6.25, rate=RATE))], AUDIOS: [voice(7)]},
    "twelve": lambda: {IMAGES: [still(40 + each) for each in range(9)], VIDEOS: [clip(moving(22))], AUDIOS: [voice(1), voice(2)]},
    "three of each": lambda: {VIDEOS: [clip(moving(each)) for each in (18, 21, 39)], AUDIOS: [voice(each) for each in (1, 2, 3)]},
}


@pytest.fixture(scope="module")
def model(served):
    return served("ref2va")


@pytest.fixture(scope="module")
def original(h3):
    return load_original(h3)


def planned(model, files, **fields):
    return model.read(**BODY | as_fields(files) | fields)


def call_of(plan, name):
    return next(step.call for step in plan.steps if step.name == name)


@pytest.mark.parametrize("case", slow_but(FILES, "mixed"))
def test_frames_and_audio_are_those_that_diffusers_makes_of_the_same_files(case, model, original, tmp_path):
    files = FILES[case]()
    made = run_steps(planned(model, files).plan, model.stages)
    expected = run_original(original, references=read_by_diffusers(files, tmp_path))
    assert all(torch.equal(each, expected[name]) for name, each in made["draft"].open(CPU).items())
    assert made["video"].frames_digest == frames_digest(expected)
    assert torch.equal(made["sound"].samples, expected["audio"])


@pytest.mark.slow
def test_they_are_equal_in_bfloat16_too(h3, tmp_path):
    model = Served(h3, workflow="ref2va", precision="bfloat16", reference=True)
    expected = run_original(load_original(h3, torch.bfloat16), references=read_by_diffusers(mixed(), tmp_path))
    assert run_steps(planned(model, mixed()).plan, model.stages)["video"].frames_digest == frames_digest(expected)


@pytest.mark.slow
def test_the_fused_blocks_differ_by_rounding(h3, original, tmp_path):
    model = Served(h3, workflow="ref2va")
    made = run_steps(planned(model, mixed()).plan, model.stages)["draft"].open(CPU)
    expected = run_original(original, references=read_by_diffusers(mixed(), tmp_path))
    assert all(distance(each, expected[name]) < 1e-5 for name, each in made.items())  # float32, with sums in another order


@pytest.mark.slow
def test_a_finished_draft_is_diffusers_video(model, original, tmp_path):
    server = OneProcess(tmp_path, replicas := Replicas(model.family))
    draft = server.make(BODY | as_fields(mixed()) | {"draft": True})
    assert draft["status"] == "completed" and replicas.sampler_steps() < STEPS, draft
    video = server.finish(draft)
    assert video["frames_sha256"] == frames_digest(run_original(original, references=read_by_diffusers(mixed(), tmp_path)))
    assert replicas.sampler_steps() == STEPS


@pytest.mark.slow
def test_every_client_gets_the_same_video(h3, model, original, tmp_path, monkeypatch):
    files = mixed()
    expected = frames_digest(run_original(original, references=read_by_diffusers(files, tmp_path)))
    paths = {field: [tmp_path / f"{field}_{index}" for index in range(len(listed))] for field, listed in files.items()}
    settings = VideoSettings(seed=SEED, size=BODY["size"], num_inference_steps=STEPS, **paths)
    options = [word for field, listed in paths.items() for path in listed for word in (f"--{field[:-1].replace('_', '-')}", str(path))]
    words = ["generate", PROMPT, "--seed", str(SEED), "--size", BODY["size"], "--steps", str(STEPS), *options, "--json"]

    (tmp_path / "data").mkdir()
    args = {"name": "it", "weights": str(h3), "workflow": "ref2va", "precision": "float32", "reference": True}
    with whole_server(tmp_path / "data", families=[args]) as server:
        ids = [server.ask(BODY | as_fields(files)), server.grpc.create(ask_for(PROMPT, settings)).id]
        stored = {field: [{"file_id": server.client.upload_media(each)} for each in listed] for field, listed in files.items()}
        ids.append(server.ask(BODY | stored))
        monkeypatch.setattr(payloads, "MAX_JSON_BYTES", 0)  # so that it sends a form
        ids.append(server.client.create(PROMPT, settings).id)
        assert [server.ended(each)["frames_sha256"] for each in ids] == [expected] * 4

    here = ["--model", "it", "--weights", str(h3), "--arg", "workflow=ref2va", "--arg", "precision=float32", "--arg", "reference=true"]
    ended = CliRunner().invoke(app, [*words, *here, "-o", str(tmp_path / "made.mp4")], catch_exceptions=False)
    assert json.loads(ended.stdout)["frames_sha256"] == expected
    assert probe_footage(Footage((tmp_path / "made.mp4").read_bytes())).sound_channels == 2


@pytest.mark.parametrize(("count", "valid"), [(13, 22), (38, 39)])
def test_a_video_between_two_valid_lengths_is_encoded_whole_with_its_last_frame_held(count, valid, model):
    def latents_of(frames):
        call = call_of(planned(model, {VIDEOS: [clip(frames)]}).plan, "pictures")
        (latents,) = model.stages["vae_encoder"].run(call, NoProgress()).open(CPU)[1]["condition_latents"]
        assert call.tokens == latents[0, 0].numel() // 4
        return latents

    frames = moving(count)
    assert torch.equal(latents_of(frames), latents_of(frames[np.minimum(np.arange(valid), count - 1)]))


def test_a_phones_video_is_read_upright_at_the_models_rates(model):
    levels = np.arange(60) * 4
    frames = np.broadcast_to(levels[:, None, None, None], (60, 108, 192, 3)).astype(np.uint8)
    frames[:, :54, :96] = (255, 0, 0)  # a player turns this corner to the upper right
    phone = clip(frames, fps=30, turned=-90, sound=tone(2, rate=44_100, channels=1), rate=44_100, codecs=("libx264", "aac"))
    call = call_of(planned(model, {VIDEOS: [phone]}).plan, "pictures")
    (read,) = model.stages["vae_encoder"].prepare(call, NoProgress()).outputs["normalized_references"]

    assert read.frames.shape == (48, 128, 64, 3)
    assert np.abs(read.frames[:, 20, 50].astype(int) - (255, 0, 0)).max() < 8
    shown = read.frames[:, 100, 10, 1] / 4 / 30
    assert np.abs(shown - np.arange(48) / 24).max() < 1 / 30
    wanted = tone(2, rate=RATE, channels=1)
    assert read.audio.shape[1] == pytest.approx(2 * RATE, abs=1024)
    assert np.square(read.audio[:, : 2 * RATE - 1024].numpy() - wanted[:, :-1024]).mean() < np.square(wanted).mean() / 100


@pytest.mark.parametrize("size", ["1920x1080", "1080x1920", "1440x1080", "1080x1080", "2560x1080", "1170x2532", "4096x1716", "400x100"])
def test_a_video_has_diffusers_canvas(size):
    width, height = map(int, size.split("x"))
    footage = Footage(b"", FootageShape(width, height, 2.0, 30.0))
    shape = References(Images(H3.video), H3.references, H3.grid).shape_of(footage)
    assert (shape.height, shape.width) == resolve_canvas_size(width, height, 32, 768, 768 * 1344)


@pytest.mark.slow
def test_a_video_stays_on_its_canvas_where_that_has_another(model):
    (height, width), again = (resolve_canvas_size(*sides, 32, 64, 64 * 128) for sides in ((140, 50), (160, 64)))
    assert (height, width) == (64, 160) != again
    call = call_of(planned(model, {VIDEOS: [clip(moving(13, height=50, width=140))]}).plan, "pictures")
    (read,) = model.stages["vae_encoder"].prepare(call, NoProgress()).outputs["normalized_references"]
    assert read.frames.shape == (13, height, width, 3)


@pytest.mark.slow
def test_a_video_of_4_to_1_is_read_where_its_canvas_is_wider(model):
    call = call_of(planned(model, {VIDEOS: [clip(moving(13, height=24, width=96))]}).plan, "pictures")
    (read,) = model.stages["vae_encoder"].prepare(call, NoProgress()).outputs["normalized_references"]
    assert read.frames.shape[1:3] == resolve_canvas_size(96, 24, 32, 64, 64 * 128) == (32, 192)


def test_prices_and_prepared_bytes_are_those_of_what_is_made(model):
    plan = planned(model, {field: mixed()[field] for field in (VIDEOS, AUDIOS)}, prompt="a").plan
    text, media = call_of(plan, "prompt"), call_of(plan, "pictures")
    stage = model.stages["vae_encoder"]
    prepared = stage.prepare(media, NoProgress())
    held = [each for reference in prepared.outputs["normalized_references"] for each in vars(reference).values()]
    assert stage.prepared_bytes(media) == sum(getattr(each, "nbytes", 0) for each in held)

    made = stage.run(prepared, NoProgress()).open(CPU)[1]
    latents = sum(each[0, 0].numel() // 4 for each in made["condition_latents"])
    assert media.tokens == latents + sum(map(len, made["audio_condition_latents"]))
    tags = model.stages["text_encoder"].run(text, NoProgress()).open(CPU)[1]["text_token_tags"]
    assert text.tokens == (tags == 0).sum() - 2 * 3  # less the two marks around each pair of frames
    assert call_of(plan, "draft").image_tokens == media.tokens + text.tokens


@pytest.mark.parametrize("size", [(256, 64), (117, 253)])
def test_an_image_wider_than_16_to_9_is_priced_by_its_shape(size, model):
    plan = planned(model, {IMAGES: [as_file(pattern(256).crop((0, 0, *size)))]}).plan
    assert call_of(plan, "pictures").tokens == pytest.approx(64 * 64 * max(size) / min(size), abs=1)  # 2048 pixels are 64 tokens


def test_one_video_and_one_audio_may_have_the_usual_fields(model):
    video, audio = mixed()[VIDEOS][0], mixed()[AUDIOS][0]
    lists = as_fields({VIDEOS: [video], AUDIOS: [audio]})
    expected = model.read(**BODY | lists).plan
    assert model.read(**BODY, reference_video=lists[VIDEOS][0], sound=lists[AUDIOS][0]).plan == expected
    form = {name: str(value) for name, value in BODY.items()}
    assert model.reader.read(Body(form, {"reference_video": video, "sound": audio})).plan == expected


def test_other_servers_lists_are_read(model):
    lists = as_fields(mixed())
    typed = [{"type": key, key: {"url": url}} for listed in lists.values() for each in listed for key, url in each.items()]
    expected = model.read(**BODY | lists).plan
    assert model.read(**BODY, input_references=typed).plan == expected
    assert model.read(**BODY, reference_images=lists[IMAGES], video_reference=lists[VIDEOS], audio_reference=lists[AUDIOS]).plan == expected


def test_one_image_in_another_servers_list_is_a_reference_where_no_first_frame_is_taken(model, served):
    (image,) = as_fields({IMAGES: [still()]})[IMAGES]
    assert model.read(input_references=[image]).plan == model.read(reference_images=[image]).plan
    assert served().read(input_references=[image]).plan == served().read(input_reference=image).plan


def test_a_file_with_the_name_of_a_list_is_refused_with_a_form_that_works(model):
    form = {name: str(value) for name, value in BODY.items()}
    with pytest.raises(InvalidRequestError) as raised:
        model.reader.read(Body(form, {IMAGES: still()}))
    offered = raised.value.message.partition(f"{IMAGES}=")[2]
    assert model.reader.read(Body(form | {IMAGES: offered}, {"first": still()})).plan == planned(model, {IMAGES: [still()]}).plan


def test_listed_videos_and_audios_are_fetched_as_files(model):
    video = mixed()[VIDEOS][1]

    async def fetch():
        async with serving(saying(video)) as server:
            url = f"http://127.0.0.1:{server.port}/a.mov"
            body = model.reader.as_json(Body(BODY | {VIDEOS: [url, *as_fields(mixed())[VIDEOS][:1]], "sound": url}, is_json=True))
            outgoing = Outgoing(OutgoingPolicy(enabled=True, allow_networks=["127.0.0.0/8"]))
            return await download_media(body, outgoing, lambda _: None)

    body = asyncio.run(fetch())
    assert body.files == {f"{VIDEOS}.0": video, f"{AUDIOS}.0": video}
    assert model.reader.plan(body).plan == planned(model, {VIDEOS: mixed()[VIDEOS][::-1], AUDIOS: [video]}).plan


def test_a_request_with_images_alone_stores_and_plans_no_videos_or_audios(model):
    asked = planned(model, {IMAGES: [still()]})
    assert dump_request(asked.request)[0].keys().isdisjoint((VIDEOS, AUDIOS))
    text, media, draft = (step["arguments"] for step in describe(asked.plan)["steps"][:3])
    assert (media["pictures"]["videos"], media["pictures"]["sounds"]) == (None, None)
    assert (text["tokens"], media["tokens"], draft["image_tokens"]) == (7296, 7296, 14592)


def test_moderation_sees_every_image_and_video(model):
    asked = planned(model, mixed())
    check = with_moderation_checks(asked.plan, asked.request, of_text=False, of_images=True).steps[0].call
    assert [each.data for each in check.uploads] == [*mixed()[IMAGES], *mixed()[VIDEOS]]


def test_what_is_longer_than_the_video_is_cut_with_a_warning(model):
    files = {VIDEOS: [clip(moving(12), fps=Fraction(3, 2))], AUDIOS: [voice(2), voice(6)]}
    assert {each.partition(":")[0] for each in planned(model, files).warnings} == {f"{VIDEOS}.0", f"{AUDIOS}.1"}
    assert not planned(model, files, num_frames=192).warnings
    with pytest.raises(InvalidRequestError, match="only the first"):
        planned(model, files, num_frames=None)


REFUSED = {
    "sounds alone": (lambda: {AUDIOS: [voice(1)]}, IMAGES, "audio alone"),
    "ten pictures": (lambda: {IMAGES: [still()] * 10}, IMAGES, "9"),
    "four videos": (lambda: {VIDEOS: [clip(moving(13))] * 4}, VIDEOS, "3"),
    "thirteen": (lambda: {IMAGES: [still()] * 9, VIDEOS: [clip(moving(13))] * 2, AUDIOS: [voice(1)] * 2}, IMAGES, "got 13"),
    "too short": (lambda: {VIDEOS: [clip(moving(12))]}, VIDEOS, "0.50 s"),
    "too wide": (lambda: {VIDEOS: [clip(moving(13, height=16))]}, VIDEOS, "6:1"),
    "a sound as a video": (lambda: {VIDEOS: [voice(1)]}, f"{VIDEOS}.0", ""),
    "a silent video as a sound": (lambda: {IMAGES: [still()], AUDIOS: [clip(moving(13))]}, f"{AUDIOS}.0", ""),
}


@pytest.mark.parametrize("case", slow_but(REFUSED, "too short"))
def test_references_beyond_its_limits_are_refused(case, model):
    files, field, value = REFUSED[case]
    with pytest.raises(InvalidRequestError) as raised:
        planned(model, files())
    assert raised.value.field == field and value in raised.value.message


def test_too_many_tokens_are_refused(h3):
    model = Served(h3, workflow="ref2va", max_reference_tokens=100)
    assert planned(model, {VIDEOS: [clip(moving(39))]})  # 12 latent frames and 2 pairs of frames, of 6 tokens each
    with pytest.raises(InvalidRequestError, match="120 tokens") as raised:
        planned(model, {VIDEOS: [clip(moving(56))]})
    assert raised.value.field == VIDEOS


@pytest.mark.parametrize(("field", "listed"), [("reference_video", VIDEOS), ("sound", AUDIOS)])
def test_the_other_workflow_names_the_way_out(field, listed, served):
    with pytest.raises(InvalidRequestError, match="workflow: ref2va") as raised:
        served().read(**{field: as_fields(mixed())[listed][0]})
    assert raised.value.field == field


@pytest.mark.parametrize(("seconds", "said"), [((1.0,), "made for 2 s or more"), ((5.0, 5.0, 5.1), "15 s at most"), ((2.0, 5.0), None)])
def test_lengths_that_its_makers_do_not_support_get_a_warning(seconds, said, served):
    fields = as_fields({IMAGES: [still()], AUDIOS: [voice(each) for each in seconds]})
    assert [said in warning for warning in served("ref2va").read(**BODY | fields).warnings] == ([] if said is None else [True])
