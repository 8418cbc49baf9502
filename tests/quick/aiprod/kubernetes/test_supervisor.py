"""The supervisor in upgrades and rollbacks, on a stand-in for Kubernetes."""

import pytest

from aiprod.kubernetes.cluster.service import read_service
from aiprod.kubernetes.supervisor import gpu_transfer
from aiprod.kubernetes.supervisor.loop import Supervisor
from tests.support.aiprod.kubernetes.in_memory import DOWNLOAD, MAPS, PODS, KubernetesStandIn

NAMES = {"namespace": "aiprod", "name": "aiprod"}
RUNS = {"ingress": "HEALTHY", "dispatcher": "HEALTHY", "denoiser": "HEALTHY"}
WAITS = RUNS | {"denoiser": "UPDATING"}
FAILS = RUNS | {"denoiser": "DEPLOY_FAILED"}


class Site(KubernetesStandIn):
    """The cluster `old` is active, and has both GPUs."""

    def __init__(self):
        super().__init__()
        self.said = []
        self.add_cluster("old", holds=2)
        self.report("active", "old", **RUNS)
        self.restart_supervisor()

    def restart_supervisor(self):
        self.supervisor = Supervisor(self, say=self.said.append, **NAMES)

    def upgrade(self, *, wants=1, **options):
        self.add_cluster("new", wants=wants, **options)
        self.report("pending", "new", **WAITS)

    def switch(self):
        self.report("active", "new", **RUNS)
        self.report("pending", "")

    def run(self, seconds):
        for _ in range(seconds // 5):
            self.supervisor.reconcile()
            self.pass_time(5)

    def read(self):
        return read_service(self, **NAMES)


@pytest.fixture
def site(monkeypatch):
    site = Site()
    monkeypatch.setattr(gpu_transfer, "monotonic", lambda: site.now)
    return site


def test_one_spare_pod_finishes_its_calls_and_hands_its_gpu_over(site):
    site.upgrade()
    site.lingering = {"old-0"}
    site.run(90)
    assert site.deleted == {"old-0": (15, None)}
    assert site.ran("drain-node").keys() == {"old-0"}
    site.lingering.clear()
    site.run(60)
    assert site.gpu_holders == {"new-0", "old-1"} and not site.drained


def test_the_old_cluster_cannot_take_a_freed_gpu_itself(site):
    site.add_pod("old-waiting")
    site.upgrade()
    site.run(30)
    assert site.gpu_holders == {"new-0", "old-1"}
    assert [pool.name for pool in site.read().active.pools if pool.gates] == ["h100"]


def test_a_replica_that_still_loads_is_no_reserve(site):
    site.loading = {"old-1"}
    site.upgrade()
    site.run(30)
    assert site.gpu_holders == {"new-0", "old-0"}


OBSTACLES = {
    "its weights are downloading": lambda site: site.add_download(),
    "its download has failed": lambda site: site.add_download("Failed"),
    "a stage has failed": lambda site: site.report("pending", "new", **FAILS),
    "its dispatcher is starting": lambda site: site.report("pending", "new", **WAITS | {"dispatcher": "UPDATING"}),
    "the service is suspended": lambda site: site.service["spec"].update(suspend=True),
}


@pytest.mark.parametrize("obstacle", OBSTACLES)
def test_a_new_cluster_takes_nothing_while(site, obstacle):
    site.add_pod("old-waiting")
    site.upgrade()
    OBSTACLES[obstacle](site)
    site.run(60)
    assert not [name for name in site.deleted if name.startswith("old")]
    assert "old" not in site.drained and not site.read().active.is_gated


def test_a_failed_download_counts_until_the_service_changes(site):
    site.upgrade()
    site.add_download("Failed")
    site.run(5)
    del site.objects[DOWNLOAD]
    site.restart_supervisor()
    site.run(30)
    assert site.gpu_holders == {"old-0", "old-1"} and site.drained == {"new"}
    site.service["metadata"]["generation"] += 1
    site.add_download("Complete")
    site.run(30)
    assert site.gpu_holders == {"new-0", "old-1"} and not site.drained


def test_a_new_cluster_without_its_head_keeps_its_gpus_and_pauses_no_video(site):
    site.upgrade(wants=2)
    site.run(25)
    site.mute = {"new"}
    site.report("pending", "new")
    site.add_pod("old-again")
    site.run(400)
    assert site.deleted.keys() == {"old-0"} and not site.drained


def test_the_last_replica_stays_while_the_new_cluster_loads_or_runs(site):
    site.upgrade(wants=2)
    site.loading = {"new-0"}
    site.run(120)
    site.loading.clear()
    site.report("pending", "new", **RUNS)
    site.run(120)
    assert "old-1" in site.gpu_holders and not site.drained


def test_the_last_replica_stays_while_the_number_of_jobs_is_unknown(site):
    site.upgrade(wants=2)
    site.jobs["old"] = "…"
    site.run(120)
    assert "old-1" in site.gpu_holders and site.read().active.is_drained
    site.jobs["old"] = 0
    site.run(5)
    assert site.deleted["old-1"].grace_seconds == "1"


@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_failed_upgrade_returns_the_queue_at_once_and_gpus_after_its_jobs(site, is_restarted):
    site.upgrade(wants=2)
    site.run(90)
    assert site.gpu_holders == {"new-0", "new-1"} and site.drained == {"old"}
    site.add_pod("old-gated")
    site.report("pending", "new", **FAILS)
    site.jobs["new"] = 1
    if is_restarted:
        site.restart_supervisor()
    site.run(5)
    assert site.drained == {"new"} and "old-gated" in site.deleted
    site.add_pod("old-2")
    site.add_pod("old-3")
    site.run(60)
    assert site.gpu_holders == {"new-0", "new-1"} and site.read().active.is_recovering
    site.jobs["new"] = 0
    site.run(10)
    assert site.gpu_holders == {"old-2", "old-3"} and not site.read().active.is_recovering


def test_an_upgrade_to_what_already_runs_is_ended(site):
    site.upgrade(digest="old")
    site.run(60)
    assert site.read().pending is None and "new" in site.deleted
    assert site.gpu_holders == {"old-0", "old-1"}


def test_a_replaced_cluster_gives_routes_and_then_connections_time_to_move(site):
    site.upgrade(wants=0)
    site.switch()
    site.run(60)
    assert site.ran("touch") == {"old-api": 10}
    assert site.ran("ProxyActor") == {"old-api": 25}
    assert {site.deleted[name].at for name in ("old", "old-api", "old-head")} == {25}
    assert sum("is deleted" in line for line in site.said) == 1


def test_a_replaced_cluster_keeps_a_replica_for_its_jobs_and_the_api_for_its_calls(site):
    site.upgrade(wants=2)
    site.switch()
    site.jobs["old"] = 10
    site.calls["old"] = 1
    site.run(90)
    assert site.deleted == {"old-0": (15, None)} and site.read().retiring[0].is_gated
    site.jobs["old"] = 0
    site.run(60)
    assert site.deleted.keys() == {"old-0", "old-1"} and not site.ran("ProxyActor")


def test_a_mute_cluster_is_reported_once_and_holds_up_no_other(site):
    site.add_cluster("given_up")
    site.mute = {"given_up"}
    site.upgrade()
    site.run(60)
    assert "new-0" in site.gpu_holders
    assert sum(line.startswith("warning") for line in site.said) == 1


def test_short_outages_of_a_head_do_not_add_up(site):
    site.add_cluster("given_up")
    site.jobs["given_up"] = 1
    for _ in range(2):
        site.mute = {"given_up"}
        site.run(200)
        site.mute.clear()
        site.run(5)
    assert not site.deleted


@pytest.mark.parametrize("ended", [[], ["autoscaler"], ["ray"], ["ray", "autoscaler"]])
def test_a_head_is_replaced_if_only_its_autoscaler_has_ended(site, ended):
    failed = {"restartCount": 0, "state": {"terminated": {"exitCode": 1}}}
    status = site.find(f"{PODS}/old-head")["status"]
    status["containerStatuses"] = [{"name": name, **failed} for name in ended]
    site.run(5)
    assert ("old-head" in site.deleted) == (ended == ["autoscaler"])


def test_only_a_gpu_pod_without_the_api_leaves_the_service_and_only_before_it_is_ready(site):
    site.add_pod("old-starting")
    site.add_pod("old-with-api")["metadata"]["labels"]["aiprod-api"] = "yes"
    for pod in site.items(PODS):
        pod["metadata"]["labels"]["ray.io/serve"] = "true"
    site.run(5)
    assert [pod.name for pod in site.read().pods if not pod.takes_calls] == ["old-starting"]


def test_a_deleted_pod_loses_its_grace_period_only_if_it_has_not_started(site):
    site.find(f"{PODS}/old-1")["status"]["containerStatuses"] = []
    for name in ("old-0", "old-1"):
        site.delete(f"{PODS}/{name}")
    site.deleted.clear()
    site.run(5)
    assert site.deleted == {"old-1": (0, "1")}


def test_a_changed_variable_starts_an_upgrade_after_a_pause_and_spares_the_active_cluster(site):
    site.run(5)
    template = site.read().template
    site.find(f"{MAPS}/aiprod")["data"]["GREETING"] = "other"
    site.run(10)
    assert site.read().template == template
    site.run(5)
    assert site.read().template != template
    (source,) = site.add_pod("old-later")["spec"]["containers"][0]["envFrom"]
    assert site.find(f"{MAPS}/{source['configMapRef']['name']}")["data"] == {"GREETING": "hello"}


def test_the_supervisor_rests_only_while_no_deadline_runs(site):
    site.run(5)
    assert site.supervisor.is_idle
    site.upgrade()
    site.run(5)
    assert not site.supervisor.is_idle
    site.service["spec"].update(suspend=True)
    site.run(5)
    assert site.supervisor.is_idle
