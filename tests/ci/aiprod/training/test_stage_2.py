"""Stage 2 gets the best schedule that is not worse than bicubic enlargement."""

import pytest

from aiprod.training.pretrain.stage_2 import BICUBIC, UPSAMPLER_ALONE, Candidate, Comparison, candidate_schedules


@pytest.mark.parametrize(
    ("sigmas", "shorter"),
    [
        ((0.1, 0.0), []),
        ((0.1, 0.05, 0.0), [(0.1, 0.0)]),
        ((0.4, 0.3, 0.2, 0.1, 0.05, 0.0), [(0.4, 0.0), (0.4, 0.2, 0.0), (0.4, 0.3, 0.1, 0.0)]),
    ],
)
def test_shorter_schedules_begin_at_the_level_that_the_refiner_has_learnt(sigmas, shorter):
    assert candidate_schedules(sigmas) == [BICUBIC, UPSAMPLER_ALONE, *shorter, sigmas]


@pytest.mark.parametrize(
    ("metrics", "winner"),
    [
        pytest.param([(24, 0.7, None), (26, 0.75, None), (25, 0.8, None)], 2, id="the best SSIM"),
        pytest.param([(24, 0.7, None), (23, 0.8, None), (25, 0.6, None)], 0, id="each is worse in one metric"),
        pytest.param([(24, 0.7, None), (25, 0.8, None), (25, 0.8, None)], 1, id="the cheaper of equals"),
        pytest.param([(24, 0.7, None), (24.1, 0.703, None), (23, 0.6, None)], 0, id="a slight gain in SSIM proves nothing"),
        pytest.param([(24, 0.7, 0.3), (24.1, 0.703, 0.2), (23, 0.6, 0.4)], 1, id="unless LPIPS agrees"),
        pytest.param([(24, 0.7, 0.3), (25, 0.75, 0.1), (25, 0.8, 0.2)], 1, id="the best LPIPS"),
        pytest.param([(24, 0.7, 0.3), (25, 0.8, 0.4), (25, 0.6, 0.1)], 0, id="LPIPS excuses no loss"),
    ],
)
def test_the_winner_is_in_no_metric_worse_than_bicubic_enlargement(metrics, winner):
    rows = zip(candidate_schedules((0.1, 0.0)), metrics, strict=True)
    candidates = tuple(Candidate(sigmas=sigmas, psnr=psnr, ssim=ssim, lpips=lpips) for sigmas, (psnr, ssim, lpips) in rows)
    assert Comparison(spans=1, candidates=candidates).winner == candidates[winner]
