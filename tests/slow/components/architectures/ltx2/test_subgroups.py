"""Videos of LTX-2 that divide two ranks on gloo end within rounding of one process's."""

from contextlib import closing

from aiprod_components.local import LocalStages
from aiprod_components.stages import make_stage
from aiprod_components.stages.distributed.rank_group import Ranks
from tests.support.components.architectures.diffusers.ranks import WatchedTurn, dividing_thread, wait_until_idle
from tests.support.components.architectures.ltx2.desk import family_of
from tests.support.components.architectures.ltx2.parallel import PROMPT, REQUESTS, TOLERANCE, call_of, latents_apart
from tests.support.components.architectures.ltx2.rank_processes import CPU, RankProcess


def test_videos_and_an_audio_change_their_ranks(folder_of):
    family = family_of(folder_of("2.3"), variant="dev", precision="float32")
    stages = LocalStages(family, device=CPU)
    asked = [PROMPT | {"num_inference_steps": 3} | request for request in REQUESTS.values() if "pipeline" in request]
    calls, expected = zip(*(call_of("draft", request, stages, family) for request in asked), strict=True)
    with closing(make_stage("denoiser", family, device=CPU, ranks=Ranks(2, RankProcess, 60.0))) as shared:
        thread = dividing_thread(shared)
        first, *others = turns = [WatchedTurn(call, shared) for call in calls]
        first.after[1] = lambda: [thread.submit_task(turn) for turn in others]
        thread.submit_task(first)
        made = [turn.future.result(120) for turn in turns]
        wait_until_idle(thread)
    assert {ranks for turn in turns for ranks in turn.steps_on} == {range(2), range(1), range(1, 2)}
    assert max(map(latents_apart, made, expected, strict=True)) < TOLERANCE
