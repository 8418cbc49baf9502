"""Declare the built-in stages and pipelines, with the same record (`Plugin`) that users' plugins use.

Each architecture says which of these stages and pipelines it has, and which class computes each stage (`architectures/`).
"""

from aiprod_components.declarations import Pipeline, Plugin, Pool, Stage

MAX_HOST_CALLS = 4  # max calls for which a replica does CPU work at once (preparing or finishing them)
SAMPLING = Pool(max_ongoing=4, drain_seconds=300, offloads=True)
_IN = "aiprod_components.pipelines"  # the package that has the pipelines' classes
_TWO_STAGES = "denoiser upsampler refiner vae_decoder"

BUILT_IN = Plugin(
    stages=(  # roughly in the order in which they run
        Stage("prompt_enhancer", takes="prompt", gives="longer prompt", pool=Pool(drain_seconds=300)),
        Stage("text_encoder", takes="prompt, in any language", gives="embeddings", pool=Pool(2, 64, offloads=True)),
        Stage("vae_encoder", takes="image or video", gives="latents", pool=Pool(MAX_HOST_CALLS, 64)),
        Stage("audio_encoder", takes="audio", gives="audio latents", pool=Pool(2, 64, is_light=True)),
        Stage("denoiser", takes="embeddings, noise", gives="small latents (stage 1)", pool=SAMPLING),
        # The low-noise transformer of Wan 2.2, if it is served as a separate stage.
        Stage("denoiser_2", takes="half-denoised latents", gives="latents", pool=SAMPLING),
        Stage("reward", takes="drafts", gives="the best draft", pool=Pool(drain_seconds=300, is_light=True)),
        Stage("upsampler", takes="small latents", gives="large latents", pool=Pool()),
        Stage("refiner", takes="embeddings, large latents", gives="detailed latents (stage 2)", pool=SAMPLING),
        Stage("audio_decoder", takes="audio latents", gives="audio", pool=Pool(2, is_light=True)),
        Stage("vae_decoder", takes="latents, audio", gives="mp4", pool=Pool(MAX_HOST_CALLS, drain_seconds=300)),
        Stage("optical_flow", takes="video", gives="its motion, by RAFT", pool=Pool(2, 64, drain_seconds=300, is_light=True)),
        Stage("engine", takes="request", gives="mp4 from another server", pool=Pool(64, 64)),
    ),
    pipelines=(  # a family's default pipeline is the first of these for which it has weights
        Pipeline("ti2vid_two_stages", f"{_IN}.ti2vid_two_stages:TI2VidTwoStages", calls=f"text_encoder {_TWO_STAGES}"),
        Pipeline("ti2vid_one_stage", f"{_IN}.ti2vid_one_stage:TI2VidOneStage", calls="text_encoder denoiser vae_decoder"),
        Pipeline("distilled", f"{_IN}.distilled:Distilled", calls=f"text_encoder {_TWO_STAGES}"),
        Pipeline("ic_lora", f"{_IN}.ic_lora:ICLora", calls=f"text_encoder optical_flow vae_encoder {_TWO_STAGES}"),
        Pipeline(
            "keyframe_interpolation", f"{_IN}.keyframe_interpolation:KeyframeInterpolation", calls=f"text_encoder vae_encoder {_TWO_STAGES}"
        ),
        Pipeline("retake", f"{_IN}.retake:Retake"),
        Pipeline("audio_to_video", f"{_IN}.audio_to_video:AudioToVideo"),
        Pipeline("text_to_audio", f"{_IN}.text_to_audio:TextToAudio"),
        Pipeline("native", f"{_IN}.native:Native"),
        Pipeline("remote", f"{_IN}.remote:Remote"),
        Pipeline("optical_flow", f"{_IN}.optical_flow:OpticalFlow"),
    ),
)
