"""The chunks of a video of LTX-2 become the parts of a stream."""

import pytest
import torch

from aiprod_components.media.decode import decode_video
from aiprod_components.pipelines.features.streams import with_stream_parts
from aiprod_components.pipelines.request.derived import extend_request
from tests.support.streams import times_of


@pytest.mark.slow
def test_the_parts_join_to_the_video_with_its_audio(desk):
    here = desk("2.3")
    source = here.ask(prompt="rain", pipeline="ti2vid_one_stage", height=64, width=64, num_frames=25, num_inference_steps=1, seed=5)
    made = here.run(with_stream_parts(extend_request(source, prompt="thunder", num_frames=16, family=here.family).plan(here.family)))
    stream, file = made["part_1"].added + made["part_2"].added, made["video"].data
    # Random weights make noise, which two encodings keep differently: each frame is nearest to its own in the file.
    shown, whole = (decode_video(each).flatten(1).float() for each in (stream, file))
    assert torch.cdist(shown, whole).argmin(dim=1).tolist() == list(range(41))
    assert times_of(stream, "audio") == pytest.approx(times_of(file, "audio"))
