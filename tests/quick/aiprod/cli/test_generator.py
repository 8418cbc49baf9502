"""The Python API makes a video. tests/ci has its other cases, and runs its page."""

from aiprod import VideoGenerator, VideoSettings
from aiprod_components.media.decode import decode_video


def test_a_generator_makes_a_video_without_a_server():
    settings = VideoSettings(size="64x64", num_frames=5, num_inference_steps=1, seed=7)
    video = VideoGenerator("miniature/ti2vid_one_stage").generate("a red ball", settings)
    assert video.seed == 7
    assert decode_video(video.data).shape == (5, 64, 64, 3)
