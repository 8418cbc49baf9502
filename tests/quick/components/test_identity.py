"""A step's identity depends on everything that its result depends on, and on nothing else."""

from collections.abc import Iterator
from dataclasses import dataclass, fields, is_dataclass, replace
from itertools import combinations
from typing import Any, ClassVar

import pytest

from aiprod_components import calls
from aiprod_components.calls import (
    AudioPin,
    ChooseByReward,
    ChooseDraft,
    DecodeAudio,
    DecodeAudioFile,
    DecodeVideo,
    Denoise,
    DenoiseAgain,
    DenoiseAudio,
    DrawFlow,
    EncodeAudio,
    EncodeFirstFrame,
    EncodeFlow,
    EncodeFootage,
    EncodeFrames,
    EncodeImage,
    EncodeMoved,
    EncodePrompt,
    EncodeTail,
    EncodeTracks,
    EnhancePrompt,
    EstimateFlow,
    Guidance,
    Guide,
    LoraUse,
    Pin,
    Projection,
    ReadAudio,
    Refine,
    RequestVideo,
    Sample,
    Sampling,
    Upsample,
)
from aiprod_components.calls.decoding import Splice
from aiprod_components.calls.images import EncodeImages, EncodePromptWithImages, Images
from aiprod_components.calls.partial_guidance import PartialGuidance
from aiprod_components.calls.preserved import PreservedAudio, PreservedFrames
from aiprod_components.calls.skips import Skips
from aiprod_components.plan import Call, Plan, PlanBuilder, Ref, Step, Work, fill, identify, uses_uploads
from aiprod_components.values import Footage, FootageShape, InputAudio, InputImage, LatentGrid, Upload, VideoShape

GRID = LatentGrid(time=4, space=16, channels=64)
VIDEO = VideoShape(33, 128, 64, 16.0)
GUIDANCE = Guidance(3.0, 0.5, 1.0, (1, 2), Projection(0.25, 1.5, -0.75), (0.1, 0.9), 2.5, guider="acme:fading")
SKIPS = Skips((1,), (1,), is_measured=True)
SAMPLING = Sampling((1.0, 0.5, 0.0), GUIDANCE, 7, "heun", GUIDANCE, SKIPS)
GIVEN: dict[str, Any] = {
    "pins": (Pin(Ref("tail"), 4, 0.5, (1, 3)),),
    "guides": (Guide(Ref("picture"), VIDEO, 8, 0.75),),
    "loras": (LoraUse("canny", 1.5, "0123", "high"), LoraUse("distilled", 1.0, "0123", "low")),
    "audio_pins": (AudioPin(Ref("tail"), 4, (1, 3), 0.5),),
}
# One of every kind, with something in every field; between them they refer to every step of `SOURCES`.
SCHEDULE = calls.Schedule(5.0, "euler", (1.0, 0.0), 0.9, 3.0, PartialGuidance((0.2, 0.8), 0.5, (2, 1)), SKIPS)
KEPT = (PreservedFrames(Footage(b"clip"), ((0, 5),), InputImage(b"mask")), PreservedAudio(Footage(b"clip"), ((0.0, 0.5),)))
DECODED = ((Ref("tail"), Ref("picture")), VIDEO, 9, "mp4", Ref("tail"), Ref("picture"), (Ref("tail"),), 0.5, (Ref("prompt"),), 9)
SPLICES = (Splice(9, 1, 8, Ref("tail")),)
IMAGES = Images(
    VIDEO, InputImage(b"picture"), InputImage(b"last"), (InputImage(b"thing"),), (Footage(b"footage"),), (InputAudio(b"sound"),)
)
SAMPLES: tuple[Call[Any], ...] = (
    EnhancePrompt("a ball", ("a cube", Ref("enhanced"))),
    EncodePrompt("a ball", "blur"),
    EncodePromptWithImages("a ball", "blur", IMAGES, 9),
    EncodeImages(IMAGES, 9),
    EncodeImage(InputImage(b"picture"), 64, 32, antialias=False),
    EncodeFootage(Footage(b"footage"), 24, VIDEO, "canny"),
    EncodeTracks((((0, 12.5, 8.0), (8, 30.0, 8.0)),), VIDEO),
    EncodeFlow("a flow", 24, 0.5, VIDEO, "flow"),
    EncodeMoved(InputImage(b"picture"), (((0, 12.5, 8.0), (8, 30.0, 8.0)),), 8, 64, 32),
    EncodeFrames(Ref("tail"), VIDEO),
    EncodeFirstFrame(
        Ref("prompt"), InputImage(b"picture"), VIDEO, InputImage(b"last"), Footage(b"footage"), InputImage(b"mask"), (InputImage(b"thing"),)
    ),
    EncodeAudio(InputAudio(b"sound"), 0.5, VIDEO),
    ReadAudio(Footage(b"footage"), VIDEO),
    EncodeTail(Ref("tail"), VIDEO, 3),
    Denoise(Ref("prompt"), VIDEO, SAMPLING, **GIVEN),
    DenoiseAudio(Ref("prompt"), VIDEO, SAMPLING, GIVEN["loras"]),
    Sample(Ref("prompt"), VIDEO, 8, 3.0, 2, 7, Ref("tail"), GIVEN["loras"], SCHEDULE, high_steps=3, image_tokens=9),
    calls.SampleRest(
        Ref("prompt"), VIDEO, 8, 3.0, 2, 7, Ref("tail"), GIVEN["loras"], SCHEDULE, high_steps=3, image_tokens=9, begun=Ref("picture")
    ),
    calls.Pause(Denoise(Ref("prompt"), VIDEO, SAMPLING, **GIVEN), 2),
    Upsample(Ref("tail"), VIDEO, "upsampler"),
    Refine(Ref("prompt"), Ref("tail"), VIDEO, SAMPLING, **GIVEN),
    DecodeAudio((Ref("tail"), Ref("picture")), VIDEO, (0, 9), SPLICES),
    DecodeAudioFile(Ref("tail"), VIDEO, "wav"),
    DecodeVideo(*DECODED, *KEPT, SPLICES),
    calls.DecodeTiny(*DECODED, *KEPT, SPLICES),
    calls.DecodeClip(Ref("tail"), VIDEO, 9, 5),
    calls.EncodeDecodedTail(Ref("tail"), VIDEO),
    DenoiseAgain(Ref("prompt"), VIDEO, SAMPLING, **GIVEN, best=Ref("tail"), enough=0.5),
    ChooseDraft(Ref("prompt"), (Ref("tail"), Ref("picture")), VIDEO, **{name: GIVEN[name] for name in ("pins", "guides", "loras")}),
    ChooseByReward("a ball", (Ref("tail"), Ref("picture")), VIDEO),
    EstimateFlow(Footage(b"footage"), 24, VIDEO, both_ways=True),
    RequestVideo("a prompt", VIDEO, 7, "dull", 8, 3.0, InputImage(b"picture"), True),
    DrawFlow((Ref("tail"), Ref("picture")), VIDEO),
)
SOURCES: tuple[str, ...] = ("enhanced", "prompt", "picture", "tail", "other")


@dataclass(frozen=True)
class Note(Call[str]):
    stage: ClassVar[str] = "desk"
    content: Any

    def work(self, grid: LatentGrid) -> Work:
        return Work(1, 1, 1)


@dataclass(frozen=True)
class Memo(Note):
    """The same field under another name of a class."""


def plan_of(*steps: Step) -> Plan:
    builder = PlanBuilder(family="paper", pipeline="any", grid=GRID)
    for step in steps:
        builder.add(step.name, step.call)
    return builder.build()


def identity_of(call: Call[Any], *, names: tuple[str, ...] = SOURCES) -> str:
    """The call's, after steps of these names that differ from each other."""
    return identify(plan_of(*(Step(name, Note(index)) for index, name in enumerate(names)), Step("asked", call)), fingerprint="f")["asked"]


def changed(value: Any) -> Iterator[Any]:
    """Everything that differs from `value` in one place."""
    if isinstance(value, Ref):
        yield Ref("other")
    elif isinstance(value, Upload):
        yield type(value)(value.data + b"!")
    elif isinstance(value, tuple):
        yield (*value, None)
        yield from ((*value[:place], another, *value[place + 1 :]) for place, item in enumerate(value) for another in changed(item))
        yield from [value[:-1]] if value else []
    elif is_dataclass(value):
        yield from (replace(value, **{field.name: another}) for field in fields(value) for another in changed(getattr(value, field.name)))  # type: ignore[type-var]
    elif isinstance(value, str):
        yield from (value + " ", value[:-1])
    else:
        assert isinstance(value, int | float), value
        yield value + 1 if isinstance(value, int) else value + 2**-40


def test_every_kind_of_call_has_a_sample_with_something_in_every_field():
    offered = vars(calls) | vars(calls.images)
    kinds = {kind for kind in offered.values() if isinstance(kind, type) and issubclass(kind, Call) and is_dataclass(kind)}
    assert {type(sample) for sample in SAMPLES} == kinds
    assert all(getattr(sample, field.name) not in (None, ()) for sample in SAMPLES for field in fields(sample))  # type: ignore[arg-type]


@pytest.mark.parametrize("call", SAMPLES, ids=lambda call: type(call).__name__)
def test_any_change_of_a_call_is_another_identity(call: Call[Any]):
    others = list(changed(call))
    identities = {identity_of(other) for other in [call, *others]}
    assert len(others) > 2 and len(identities) == 1 + len(others)


@pytest.mark.parametrize("call", SAMPLES, ids=lambda call: type(call).__name__)
def test_equal_calls_have_one_identity_whatever_their_steps_are_called(call: Call[Any]):
    names = {name: f"step {name}" for name in SOURCES}
    renamed = fill(call, {name: Ref(new) for name, new in names.items()})
    assert identity_of(renamed, names=tuple(names.values())) == identity_of(call)


ALIKE = (
    1,
    1.0,
    "1",
    True,
    None,
    "None",
    "",
    (),
    (1,),
    ((1,),),
    (1, 1),
    ("ab", "c"),
    ("a", "bc"),
    0.1 + 0.2,
    0.3,
    InputImage(b"1"),
    Footage(b"1"),
)


def test_what_only_looks_alike_is_told_apart():
    assert [pair for pair in combinations(ALIKE, 2) if identity_of(Note(pair[0])) == identity_of(Note(pair[1]))] == []


def test_a_class_is_known_by_its_name_and_a_medium_by_its_content():
    assert identity_of(Note("a")) != identity_of(Memo("a"))
    checked = Footage(b"1", FootageShape(8, 8, 1.0, 16.0))
    assert identity_of(Note(checked)) == identity_of(Note(Footage(b"1")))


def test_zero_has_no_sign():
    assert identity_of(Note(-0.0)) == identity_of(Note(0.0)) != identity_of(Note(0))


def test_what_has_no_content_of_its_own_is_refused():
    for content in ([1], {"a": 1}, {1}, b"1", object()):
        with pytest.raises(TypeError, match=f"cannot hold a {type(content).__name__}"):
            identity_of(Note(content))


def test_an_identity_reaches_as_far_as_what_feeds_a_step():
    def identities(prompt: str) -> dict[str, str]:
        plan = plan_of(Step("a", Note(prompt)), Step("b", Note(Ref("a"))), Step("c", Note("apart")))
        return identify(plan, fingerprint="f")

    one, other = identities("one"), identities("other")
    assert one["a"] != other["a"] and one["b"] != other["b"] and one["c"] == other["c"]


def test_other_weights_are_other_identities():
    plan = plan_of(Step("a", Note("same")))
    assert identify(plan, fingerprint="f") != identify(plan, fingerprint="g")


def test_what_somebody_sent_makes_private_what_it_feeds():
    plan = plan_of(
        Step("text", Note("words")),
        Step("seen", Note(("deep", (InputImage(b"p"),)))),
        Step("beside", Note(Ref("text"))),
        Step("after", Note((Ref("text"), Ref("seen")))),
        Step("long after", Note(Ref("after"))),
        Step("filmed", Note(Footage(b"f"))),
    )
    assert uses_uploads(plan) == {"text": False, "seen": True, "beside": False, "after": True, "long after": True, "filmed": True}
