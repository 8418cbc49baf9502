"""Stand-ins for the miniature's stages. They compute nothing, and their videos say what each chunk was made from.

A video is an mp4 of one frame, followed by a box with the `Trace` of each chunk. So are the joined parts of its stream.
"""

import hashlib
import json
import re
import time
from dataclasses import asdict, dataclass, replace
from functools import cache
from itertools import count

import torch

from aiprod_components import calls
from aiprod_components.architectures import make_family
from aiprod_components.architectures.aiprod import ARCHITECTURE
from aiprod_components.architectures.aiprod.family import AiprodFamily
from aiprod_components.calls.stream import EncodePart, StreamPart
from aiprod_components.errors import WeightsChangedError
from aiprod_components.media.output.encode import encode_chunks
from aiprod_components.tensors import TensorTree
from aiprod_components.values import Video

STEP_SECONDS = 0.004  # of sleep: enough for a result to be worth keeping
RESULT_BYTES = 4000
WHITE = "a white ball"  # the prompt whose frames are white; all others are black
_samplings = count(1)


@dataclass(frozen=True)
class Trace:
    """What a chunk was made from. `samplings` numbers the runs of a sampler, since two equal runs on a GPU may differ by rounding."""

    prompt: str = ""
    seed: int = 0
    loras: tuple[str, ...] = ()
    samplings: tuple[int, ...] = ()

    def to_tensors(self):
        return TensorTree.of((asdict(self), torch.zeros(RESULT_BYTES, dtype=torch.uint8)))

    @classmethod
    def of(cls, tensors):
        return cls(**tensors.open(torch.device("cpu"))[0])


def read_traces(data):
    """Return the traces of the chunks in a video or a stream."""
    found = map(json.loads, re.findall(rb'free(\{"prompt".*?\})', data))
    return [Trace(each["prompt"], each["seed"], tuple(each["loras"]), tuple(each["samplings"])) for each in found]


@dataclass(frozen=True)
class State:
    trace: Trace
    total: int
    done: int = 0
    rows: int = 1


class SamplerStandIn:
    """Stands in for the denoiser and the refiner. Once it `has_lost_device`, every step fails, as on a GPU."""

    def __init__(self, family, *, device):
        self._family = family
        self.has_lost_device = False

    def start(self, call):
        if any(use.digest != self._family.lora(use.name).digest for use in call.loras):
            raise WeightsChangedError("a LoRA was replaced", family=self._family.name)
        source = Trace.of(call.latents if isinstance(call, calls.Refine) else call.prompt_embeds)
        loras = (*source.loras, *(use.digest for use in call.loras))
        trace = Trace(source.prompt, call.sampling.seed, loras, (*source.samplings, next(_samplings)))
        return State(trace, call.sampling.num_inference_steps)

    def kind(self, state):
        return "any"

    def step(self, states):
        if self.has_lost_device:
            raise torch.AcceleratorError("CUDA error: an illegal memory access was encountered")
        time.sleep(STEP_SECONDS)
        return [replace(state, done=state.done + 1) for state in states]

    def finish(self, state):
        return state.trace.to_tensors()

    def predict_result(self, before, after):
        return self.finish(after)

    def save_checkpoint(self, state):
        return TensorTree.of((asdict(state.trace), torch.tensor([state.done])))

    def resume(self, state, checkpoint):
        return replace(state, trace=Trace.of(checkpoint), done=int(checkpoint.open(torch.device("cpu"))[1]))

    def preview(self, before, after):
        return torch.zeros(1, 8, 8, 3, dtype=torch.uint8)


class StageStandIn:
    """Stands in for the other stages."""

    def __init__(self, family, *, device):
        pass

    def run(self, call, progress):
        time.sleep(STEP_SECONDS)
        match call:
            case calls.EncodePrompt():
                return Trace(call.prompt).to_tensors()
            case calls.Upsample():
                return call.latents
            case calls.DecodeClip():
                return Trace.of(call.latents)  # which the result cache does not store, like decoded frames
            case calls.DecodeVideo():
                data = b"".join(_encode(call))
                return Video(data, call.video, hashlib.sha256(data).hexdigest())
            case EncodePart():
                header, boxes = _encode(call.chunk)
                return StreamPart(call.number, header + boxes, len(header))
            case _:
                return Trace().to_tensors()


def _encode(call):
    traces = [*call.decoded, *map(Trace.of, call.clips[len(call.decoded) :])]
    texts = [json.dumps(asdict(trace)).encode() for trace in traces]
    boxes = b"".join((8 + len(text)).to_bytes(4) + b"free" + text for text in texts)
    return _one_frame(255 if any(trace.prompt == WHITE for trace in traces) else 0), boxes


@cache
def _one_frame(level):
    return encode_chunks([torch.full((1, 1, 16, 16, 3), level, dtype=torch.uint8)], frame_rate=16.0)


STAND_INS = {
    **dict.fromkeys(("text_encoder", "vae_encoder", "upsampler", "vae_decoder"), StageStandIn),
    **dict.fromkeys(("denoiser", "refiner"), SamplerStandIn),
}


class TracedFamily(AiprodFamily):
    architecture = replace(ARCHITECTURE, stages={name: replace(ARCHITECTURE.stages[name], code=code) for name, code in STAND_INS.items()})
    fingerprint = "traced"


def traced_family(loras):
    """Return the miniature without sound, with these stand-ins and a folder of LoRAs."""
    return make_family("miniature", loras=str(loras)).without_audio().recast(TracedFamily)
