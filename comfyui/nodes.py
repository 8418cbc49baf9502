"""The nodes `AIPROD Video`, `AIPROD LoRA` and `AIPROD Shot`."""

import base64
import io as files
import wave
from typing import Any

from comfy.model_management import InterruptProcessingException, processing_interrupted
from comfy_api.latest import ComfyAPI, ComfyExtension, InputImpl, io
from PIL import Image

from .references import as_image, as_upload
from .server import InterruptedByUser, Models, make_video

MODELS = Models()
ANY = "default"  # of a list that may be empty, since a menu without an entry cannot be saved
Loras = io.Custom("AIPROD_LORAS")
Shots = io.Custom("AIPROD_SHOTS")


class AiprodVideo(io.ComfyNode):
    """Has an AIPROD server make a video."""

    @classmethod
    def define_schema(cls) -> io.Schema:
        return io.Schema(
            node_id="AiprodVideo",
            display_name="AIPROD Video",
            category="video/AIPROD",
            description="Makes a video on an AIPROD server.",
            inputs=[
                io.String.Input("prompt", multiline=True),
                io.Combo.Input("model", options=[ANY, *MODELS.names], tooltip="A model, or MODEL/PIPELINE."),
                io.Int.Input("width", default=0, min=0, max=8192, tooltip="0: by the image or reference, else the model's own."),
                io.Int.Input("height", default=0, min=0, max=8192, tooltip="0: by the image or reference, else the model's own."),
                io.Int.Input("frames", default=0, min=0, max=100_000, tooltip="0: the model's own."),
                io.Int.Input("seed", default=0, min=0, max=2**32 - 1, control_after_generate=True),
                io.Image.Input("picture", optional=True, tooltip="The first frame."),
                io.Video.Input("reference", optional=True, tooltip="A video to follow."),
                io.Combo.Input("control", options=[ANY, *MODELS.controls], optional=True, tooltip="What to follow in the reference."),
                Loras.Input("loras", optional=True),
                # A socket, since a text box cannot tell an empty text from none.
                io.String.Input("negative_prompt", optional=True, force_input=True, tooltip="Not connected: the model's own. Empty: none."),
                Shots.Input("shots", optional=True, tooltip="Make a film of these shots. The other inputs are their defaults."),
                io.Audio.Input("sound", optional=True, tooltip="A film's music, or the audio that a single video goes with."),
                io.Boolean.Input("allow_partial", default=False, optional=True, tooltip="Go on if part of the input cannot be used."),
            ],
            outputs=[io.Video.Output()],
        )

    @classmethod
    def validate_inputs(cls, model: str, control: str = ANY) -> bool:
        """Leave it to the server which models it has, so that saved workflows load without it."""
        return True

    @classmethod
    async def execute(cls, prompt: str, model: str, width: int, height: int, frames: int, seed: int, **given: Any) -> io.NodeOutput:
        # A single frame would come as a PNG, which ComfyUI saves as an mp4 that no browser plays.
        body: dict[str, Any] = {"prompt": prompt, "seed": seed, "output_format": "mp4"}
        if (negative_prompt := given.get("negative_prompt")) is not None:
            body["negative_prompt"] = negative_prompt
        if model != ANY:
            body["model"] = model
        body |= {side: pixels for side, pixels in {"width": width, "height": height}.items() if pixels}
        if frames:
            body["num_frames"] = frames
        if given.get("allow_partial"):
            body["allow_partial"] = True
        if (picture := given.get("picture")) is not None:
            if len(picture) > 1 and not given.get("allow_partial"):
                way_out = "choose one with the node ImageFromBatch, or turn on allow_partial to use the first"
                raise ValueError(f"AIPROD: picture is a batch of {len(picture)} images, and a video has one first frame; {way_out}")
            body["input_reference"] = {"image_url": _data_url("image/png", _png(picture))}
        if (reference := given.get("reference")) is not None:
            upload = as_upload(reference, may_cut=bool(frames or given.get("allow_partial")))
            body["reference_video"] = {"video_url": _data_url(*upload)}
        if given.get("control", ANY) != ANY:
            body["control"] = given["control"]
        if loras := given.get("loras"):
            body["loras"] = [{"name": name, "scale": scale} for name, scale in loras]
        if shots := given.get("shots"):
            body["shots"] = list(shots)
        if (sound := given.get("sound")) is not None:
            body["sound"] = {"audio_url": _data_url("audio/wav", _wav(sound))}

        async def show(percent: int, preview: bytes | None) -> None:
            image = None if preview is None else Image.open(files.BytesIO(preview)).convert("RGB")
            await ComfyAPI.Execution().set_progress(value=percent, max_value=100, preview_image=image)

        try:
            made = await make_video(body, show=show, is_interrupted=processing_interrupted)
        except InterruptedByUser as error:
            raise InterruptProcessingException from error
        return io.NodeOutput(InputImpl.VideoFromFile(files.BytesIO(made)))


class AiprodLora(io.ComfyNode):
    """Adds a LoRA of the server to a chain."""

    @classmethod
    def define_schema(cls) -> io.Schema:
        return io.Schema(
            node_id="AiprodLora",
            display_name="AIPROD LoRA",
            category="video/AIPROD",
            description="A LoRA that the AIPROD server has; chain several.",
            inputs=[
                io.Combo.Input("name", options=MODELS.loras or [ANY]),
                io.Float.Input("scale", default=1.0, min=-10.0, max=10.0, step=0.05),
                Loras.Input("before", optional=True),
            ],
            outputs=[Loras.Output()],
        )

    @classmethod
    def validate_inputs(cls, name: str) -> bool:
        return True

    @classmethod
    def execute(cls, name: str, scale: float, before: tuple[tuple[str, float], ...] = ()) -> io.NodeOutput:
        is_none = name == ANY and name not in MODELS.loras
        return io.NodeOutput(before if is_none else (*before, (name, scale)))


class AiprodShot(io.ComfyNode):
    """Adds a shot to a film."""

    @classmethod
    def define_schema(cls) -> io.Schema:
        return io.Schema(
            node_id="AiprodShot",
            display_name="AIPROD Shot",
            category="video/AIPROD",
            description="A shot of a film; chain several, and connect the last to AIPROD Video.",
            inputs=[
                io.String.Input("prompt", multiline=True),
                io.Combo.Input("model", options=[ANY, *MODELS.names], tooltip="A model, or MODEL/PIPELINE; by default the film's."),
                io.Int.Input("frames", default=0, min=0, max=100_000, tooltip="0: the film's default."),
                io.Boolean.Input("continues", default=False, tooltip="Begin with the last frame of the shot before."),
                io.Float.Input("fade_seconds", default=0.0, min=0.0, max=10.0, step=0.1, tooltip="Cross-fade from the shot before."),
                io.Image.Input("picture", optional=True, tooltip="The first frame."),
                io.Video.Input("video", optional=True, tooltip="The shot itself, instead of a prompt."),
                Shots.Input("before", optional=True),
            ],
            outputs=[Shots.Output()],
        )

    @classmethod
    def validate_inputs(cls, model: str) -> bool:
        return True

    @classmethod
    def execute(cls, prompt: str, model: str, frames: int, continues: bool, fade_seconds: float, **given: Any) -> io.NodeOutput:
        named = {
            "prompt": prompt,
            "model": model != ANY and model,
            "num_frames": frames,
            "continues": continues,
            "fade_seconds": fade_seconds,
        }
        shot: dict[str, Any] = {name: value for name, value in named.items() if value}
        if (picture := given.get("picture")) is not None:
            if len(picture) > 1:
                raise ValueError(f"AIPROD: picture is a batch of {len(picture)} images; choose one with the node ImageFromBatch")
            shot["input_reference"] = {"image_url": _data_url("image/png", _png(picture))}
        if (video := given.get("video")) is not None:
            shot["video"] = {"video_url": _data_url(*as_upload(video))}
        return io.NodeOutput((*(given.get("before") or ()), shot))


class Nodes(ComfyExtension):
    async def get_node_list(self) -> list[type[io.ComfyNode]]:
        return [AiprodVideo, AiprodLora, AiprodShot]


async def comfy_entrypoint() -> Nodes:
    """Tell ComfyUI which nodes there are."""
    return Nodes()


def _png(images: Any) -> bytes:
    """Return the first picture of a batch."""
    file = files.BytesIO()
    as_image(images[0]).save(file, "PNG")
    return file.getvalue()


def _wav(audio: Any) -> bytes:
    """Return the first waveform of a batch."""
    samples = audio["waveform"][0].float().cpu().clamp(-1, 1).T.numpy()
    file = files.BytesIO()
    with wave.open(file, "wb") as written:
        written.setnchannels(samples.shape[1])
        written.setsampwidth(2)
        written.setframerate(audio["sample_rate"])
        written.writeframes((samples * (2**15 - 1)).round().astype("<i2").tobytes())
    return file.getvalue()


def _data_url(media_type: str, data: bytes) -> str:
    return f"data:{media_type};base64,{base64.b64encode(data).decode()}"
