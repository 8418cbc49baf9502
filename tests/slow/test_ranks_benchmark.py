"""The benchmark of ranks measures both of its forms, here on the stand-in for Serve."""

from functools import partial

import pytest

from aiprod_components.architectures import ADDED, make_family
from aiprod_components.stages.rank_group import Ranks
from benchmarks.scaling import ranks
from benchmarks.scaling.simulated_cards import NAME, RECORD, take_waits
from deployments.config.settings import StageConfig
from deployments.service.reading.request_reader import RequestReader
from deployments.stage import replica
from testbed.servers.one_process import args_of
from testbed.servers.serve_stand_in import ServeStandIn
from tests.support.ltx2.rank_processes import RankProcess


def measure_on_stand_in(folder, monkeypatch, form, arrivals, *, faster):
    folder.mkdir()
    monkeypatch.setenv(ADDED, RECORD)
    ranks.write_stage_times(folder, faster=faster)
    family, cluster, options = make_family(NAME, weights=str(folder)), ServeStandIn(), ranks.DENOISERS[form]
    args = args_of(family)
    for stage in ranks.SECONDS.keys() - {"denoiser"}:
        cluster.deployment(NAME, stage).start(replica.StageReplica(args, stage, cluster))
    with monkeypatch.context() as patch:
        if bundles := options.get("placement_group_bundles"):
            patch.setattr(replica, "ranks_here", lambda: Ranks(len(bundles), partial(RankProcess, modules=(ranks.__name__,))))
        denoisers = [replica.StageReplica(args, "denoiser", cluster) for _ in range(options.get("num_replicas", 1))]
    for denoiser in denoisers:
        denoiser.set_values(StageConfig(**options.get("user_config", {})))
        cluster.deployment(NAME, "denoiser", ongoing=options["max_ongoing_requests"]).start(denoiser)
    api = cluster.make_api(folder / "data", RequestReader({NAME: family}), families=[args])
    try:
        cluster.start_dispatcher(api.args, slots=ranks.SLOTS)
        with api.client() as http:
            return [ranks.measure(http, each, faster=faster) for each in arrivals]
    finally:
        cluster.shutdown()
        denoisers[0].__del__()


@pytest.mark.parametrize(("form", "step"), [(ranks.ONE_EACH, 5.18), (ranks.BY_STEP, 0.75)])
def test_a_lone_video_takes_the_published_steps_of_its_cards(form, step, tmp_path, monkeypatch):
    (figures,) = measure_on_stand_in(tmp_path / "model", monkeypatch, form, [[0.0, 0.1]], faster=100)
    shortest = min(wait.seconds for wait in take_waits(tmp_path / "model") if wait.stage == "denoiser")
    assert 100 * shortest == pytest.approx(step)
    assert figures["videos"] == 2 and figures["p50 s"] > 40 * step
