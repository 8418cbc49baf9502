"""Images and clips give a video its shape, and a client is told what they lose."""

from dataclasses import replace

import pytest

from aiprod.local.generation import read_request
from aiprod_client import VideoSettings
from aiprod_client.grpc_client import ask_for
from aiprod_components.architectures.diffusers.family import describe_model
from aiprod_components.architectures.diffusers.kinds import KINDS, WAN_5B
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.request.nearest_sizes import OPENAI_SIZES
from aiprod_components.pipelines.request.storage import dump_request, load_request
from aiprod_components.values import InputImage
from deployments.api.proto.messages import read_body
from deployments.service.parsing.body import Body
from deployments.service.parsing.image_requests import read_images
from deployments.service.parsing.request_reader import RequestReader
from testbed.servers.api import FAMILY
from tests.support.bodies import footage, image_url, picture, video_url

WAN = describe_model("wan", WAN_5B)
READER = RequestReader({"wan": WAN, "miniature": FAMILY})
UPRIGHT = picture(90, 160)


def planned(**fields):
    return READER.read(Body({"prompt": "a red ball", **fields}, is_json=True))


def size_of(request):
    return f"{request.width}x{request.height}"


def from_photo(family, aspect, **fields):
    photo = InputImage(b"checked", aspect)
    if "last_frame" in family.required_fields:
        fields["last_frame"] = photo
    return parse_request({"prompt": "she waves", "image": {"picture": photo}, **fields}, family=family)


# By `best_output_size` in wan/utils/utils.py of Wan-Video/Wan2.2.
@pytest.mark.parametrize(("aspect", "size"), [(9 / 16, "704x1248"), (3 / 4, "800x1088"), (16 / 9, "1248x704")])
def test_a_photo_gets_the_size_that_wan_itself_chooses(aspect, size):
    assert size_of(from_photo(WAN, aspect)) == size


def test_every_entrance_keeps_an_upright_photo_upright():
    settings = VideoSettings(image=UPRIGHT)
    _, (still,) = read_images(Body(settings.body("she waves"), is_json=True))
    form = Body({"prompt": "she waves", "size": "auto", "strict": "true"}, {"input_reference": UPRIGHT})
    found = [READER.read(body) for body in (form, still, read_body(ask_for("she waves", settings)))]
    found.append(read_request("she waves", settings, reader=READER))
    assert {(size_of(each.request), each.warnings) for each in found} == {("704x1248", ())}


def test_every_model_plans_any_photo_within_its_usual_area():
    families = [describe_model("model", kind) for kind in KINDS]
    for family in (each for each in families if "image" not in each.unsupported_fields):
        area = family.video.width * family.video.height
        for aspect in (1 / 8192, 9 / 16, 1.0, 4 / 3, 2.39, 8192.0):
            request = from_photo(family, aspect)
            request.check_shape(family)
            assert request.width * request.height <= area
            if 0.5 < aspect < 3:
                assert request.width / request.height == pytest.approx(aspect, rel=0.05)
                assert request.width * request.height > 0.88 * area


@pytest.mark.parametrize("limit", [{}, {"has_one_size": True}, {"largest_size": (1280, 704)}], ids=str)
def test_openais_sizes_and_photos_fit_a_models_limits(limit):
    family = replace(WAN, **limit)
    from_photo(family, 9 / 16).check_shape(family)
    for width, height in OPENAI_SIZES:
        from_photo(family, 1.0, width=width, height=height).fitted(family).check_shape(family)


@pytest.mark.parametrize(("asked", "made"), [("1280x720", "1280x704"), ("720x1280", "704x1280"), ("1792x1024", "1280x704")])
def test_openais_size_becomes_the_nearest_with_a_warning(asked, made):
    found = planned(size=asked)
    (warning,) = found.warnings
    assert size_of(found.request) == made and asked in warning


def test_a_large_crop_gets_a_warning_even_with_strict():
    fields = {"input_reference": image_url(UPRIGHT), "size": "1280x704"}
    (warning,) = planned(**fields).warnings
    assert warning.startswith("input_reference: 69 %")
    assert planned(**fields, strict=True).warnings == (warning,)


def test_the_earliest_keyframe_gives_the_shape_and_others_may_be_cropped():
    keyframes = [{"frame": 8, **image_url(picture(160, 90))}, {"frame": 0, **image_url(UPRIGHT)}]
    found = planned(model="miniature", keyframes=keyframes, allow_partial=True)
    assert size_of(found.request) == "96x160"
    assert [warning.partition(":")[0] for warning in found.warnings if "%" in warning] == ["keyframes.0"]


def test_tracks_keep_the_size_whose_pixels_they_name():
    found = planned(model="miniature", input_reference=image_url(UPRIGHT), tracks=[[[0, 10, 10], [8, 120, 10]]], allow_partial=True)
    assert size_of(found.request) == "128x128"


def test_a_stored_job_keeps_its_size():
    record, media = dump_request(from_photo(WAN, 9 / 16, width=1280, height=704))
    for known in ({"aspect": 9 / 16}, {}):  # earlier releases store no aspect
        record["image"]["picture"]["known"] = known
        assert size_of(load_request(record, media=media.__getitem__, family=WAN)) == "1280x704"


@pytest.mark.parametrize("frames", [9, 65])
def test_an_edit_has_the_shape_and_length_of_its_upload(api, frames):
    files = {"video": ("clip.mp4", footage(160, 96, num_frames=frames))}
    video = api.client().post("/v1/videos/edits", data={"prompt": "a red ball"}, files=files).json()
    assert (video["size"], video["num_frames"], video["warnings"]) == ("160x96", frames, [])


def test_a_reference_that_outlasts_the_default_length_is_followed_to_its_end():
    found = planned(model="miniature", reference_video=video_url(footage(160, 96, num_frames=65)))
    assert (found.request.num_frames, found.warnings) == (65, ())
