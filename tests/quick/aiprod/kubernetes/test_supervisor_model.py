"""The supervisor's promises in seeded random upgrades, on a stand-in for Kubernetes, KubeRay and Serve."""

from dataclasses import replace
from random import Random

import pytest

from aiprod.kubernetes.cluster.service import DEADLINE_ANNOTATION, read_service
from aiprod.kubernetes.cluster.verdict import judge
from aiprod.kubernetes.supervisor import gpu_transfer
from aiprod.kubernetes.supervisor.loop import Supervisor
from tests.support.aiprod.kubernetes.in_memory import PODS
from tests.support.aiprod.kubernetes.simulated_site import FAULTS, MEMORY, TICK, SimulatedSite, Spec

NAMES = {"namespace": "aiprod", "name": "aiprod"}
HOUR = 3600
SEEDS = [*range(10), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(10, 100))]


class Trial:
    """A service that runs on random nodes, with or without a backlog."""

    def __init__(self, seed, monkeypatch, *, may_read_nodes=None):
        self.random = random = Random(seed)
        self.said = []
        nodes = [random.choice([1, 2, 4, 8])] * random.randint(1, 2)
        is_allowed = random.random() < 0.5 if may_read_nodes is None else may_read_nodes
        self.site = SimulatedSite(nodes, Spec(1, MEMORY, 1), random, may_read_nodes=is_allowed)
        self.site.apply(self.fitting_spec())
        self.site.has_backlog = random.random() < 0.7
        monkeypatch.setattr(gpu_transfer, "monotonic", lambda: self.site.now)
        self.restart_supervisor()
        assert self.run_until(self.serves_the_spec, HOUR)
        self.run(400)
        self.site.given_up.clear()

    def fitting_spec(self, fault=None):
        largest = max(self.site.nodes.values())
        gpus = self.random.choice([each for each in (1, 2, 4, 8) if each <= largest])
        memory = self.random.choice([each for each in (gpus / 2, gpus, 2 * gpus) if each <= largest])
        spec = Spec(gpus, int(MEMORY * memory) - self.random.randrange(10), 1)
        return Spec(spec.gpus, spec.memory, self.random.choice([1, self.random.randint(1, self.site.room_for(spec))]), fault)

    def restart_supervisor(self):
        self.supervisor = Supervisor(self.site, say=lambda line: self.said.append(f"{self.site.now} {line}"), **NAMES)

    def run(self, seconds):
        self.run_until(lambda: False, seconds)

    def run_until(self, has_ended, seconds):
        for _ in range(seconds // TICK):
            self.site.tick()
            self.supervisor.reconcile()
            assert not self.site.stranded, self.story
            if has_ended():
                return True
        return False

    def disturb(self):
        """Let some time pass, in which the supervisor restarts and heads are away."""
        for _ in range(self.random.randrange(3)):
            self.run(self.random.randrange(300))
            if self.random.random() < 0.5:
                self.restart_supervisor()
            else:
                self.site.mute = {self.random.choice(self.site.clusters)}
                self.run(self.random.randrange(100))
                self.site.mute = set()

    def serves(self):
        site = self.site
        first = site.specs[site.active].first if site.active else 1
        is_open = site.active not in site.drained and not read_service(site, **NAMES).active.is_gated if site.active else False
        return is_open and len(site.serving(site.active)) >= first

    def serves_the_spec(self):
        return self.site.clusters == [self.site.active] and self.site.specs[self.site.active] == self.site.spec and self.serves()

    def has_failed_and_serves(self):
        service = read_service(self.site, **NAMES)
        holds_gpus = any(pod.holds_gpus for pod in service.pods if pod.cluster != self.site.active)
        is_starved = holds_gpus and any(pod.unmet_requests for pod in service.pods_in(service.active))
        return judge(service, [], stale=None).outcome == "fails" and self.serves() and not is_starved

    @property
    def story(self):
        return "\n".join([f"{self.site.nodes}, backlog: {self.site.has_backlog}", *map(str, self.site.specs.items()), *self.said])


@pytest.mark.parametrize("seed", SEEDS)
def test_an_upgrade_that_fits_the_nodes_ends_with_the_new_cluster_alone(seed, monkeypatch):
    trial = Trial(seed, monkeypatch)
    trial.site.apply(trial.fitting_spec())
    trial.disturb()
    assert trial.run_until(trial.serves_the_spec, 2 * HOUR), trial.story


@pytest.mark.parametrize("seed", SEEDS)
def test_a_broken_upgrade_fails_and_the_old_cluster_has_its_gpus_back(seed, monkeypatch):
    trial = Trial(seed, monkeypatch)
    old = trial.site.active
    trial.site.apply(trial.fitting_spec(trial.random.choice(FAULTS)))
    trial.disturb()
    assert trial.run_until(trial.has_failed_and_serves, 2 * HOUR), trial.story
    assert trial.site.active == old


@pytest.mark.parametrize("seed", SEEDS)
def test_the_last_of_several_changes_ends_up_serving(seed, monkeypatch):
    trial = Trial(seed, monkeypatch)
    first = trial.site.spec
    for _ in range(trial.random.randint(1, 2)):
        trial.site.apply(trial.fitting_spec(trial.random.choice([None, *FAULTS])))
        trial.run(trial.random.randrange(600))
        trial.disturb()
    trial.site.apply(trial.random.choice([first, trial.fitting_spec()]))
    assert trial.run_until(trial.serves_the_spec, 2 * HOUR), trial.story


@pytest.mark.parametrize("seed", SEEDS)
def test_no_gpu_is_given_to_a_cluster_that_the_nodes_cannot_hold(seed, monkeypatch):
    trial = Trial(seed, monkeypatch, may_read_nodes=True)
    site = trial.site
    spec = trial.fitting_spec()
    largest = max(site.nodes.values())
    too_many = Spec(spec.gpus, spec.memory, site.room_for(spec) + 1)
    site.apply(trial.random.choice([too_many, Spec(2 * largest, MEMORY, 1), Spec(1, MEMORY * largest + 1, 1)]))
    trial.disturb()
    assert trial.run_until(trial.has_failed_and_serves, HOUR), trial.story
    assert not site.given_up, trial.story


@pytest.mark.parametrize("seed", SEEDS)
def test_a_cluster_that_has_lost_its_state_is_replaced(seed, monkeypatch):
    trial = Trial(seed, monkeypatch)
    trial.site.lost.add(trial.site.active)
    assert trial.run_until(lambda: trial.site.active not in trial.site.lost, 900), trial.story
    assert trial.run_until(trial.serves_the_spec, HOUR), trial.story


@pytest.mark.parametrize("seed", SEEDS[:5])
def test_a_cluster_that_redis_has_forgotten_is_replaced_while_it_serves(seed, monkeypatch):
    trial = Trial(seed, monkeypatch)
    old = trial.site.active
    trial.site.head_states[old] = "forgotten"
    assert trial.run_until(lambda: trial.site.active != old and trial.serves_the_spec(), HOUR), trial.story
    assert len(trial.site.specs) == 2


def test_a_head_that_cannot_be_asked_is_not_taken_for_lost(monkeypatch):
    trial = Trial(0, monkeypatch)
    trial.site.mute = {trial.site.active}
    trial.run(HOUR)
    assert len(trial.site.specs) == 1


def test_a_cluster_whose_head_is_on_a_lost_node_is_replaced(monkeypatch):
    trial = Trial(0, monkeypatch)
    old = trial.site.active
    trial.site.objects[f"{PODS}/{old}-head"]["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    trial.site.mute = {old}
    assert trial.run_until(lambda: trial.site.active != old and trial.serves_the_spec(), HOUR), trial.story


@pytest.mark.parametrize("fault", FAULTS)
def test_a_replacement_that_fails_is_followed_by_another(fault, monkeypatch):
    trial = Trial(0, monkeypatch)
    site = trial.site
    site.lost.add(site.active)
    assert trial.run_until(lambda: site.pending, 900)
    site.specs[site.pending] = replace(site.spec, fault=fault)
    assert trial.run_until(trial.serves_the_spec, 2 * HOUR), trial.story
    assert len(site.specs) == 3


def test_a_loss_of_state_is_noticed_beside_a_failed_upgrade_and_a_rollback_ends_it(monkeypatch):
    trial = Trial(0, monkeypatch)
    site, first = trial.site, trial.site.spec
    site.apply(trial.fitting_spec("its stage fails"))
    assert trial.run_until(trial.has_failed_and_serves, HOUR)
    site.lost.add(site.active)
    trial.run(300)
    assert "its API is down" in " ".join(judge(read_service(site, **NAMES), [], stale=None).problems)
    site.apply(first)
    assert trial.run_until(trial.serves_the_spec, HOUR), trial.story


def test_a_rollback_ends_an_upgrade_whose_head_has_broken(monkeypatch):
    trial = Trial(0, monkeypatch)
    site, first = trial.site, trial.site.spec
    site.apply(trial.fitting_spec())
    trial.run(30)
    site.lost.add(site.pending)
    site.apply(first)
    assert trial.run_until(lambda: site.pending is None, 120), trial.story
    assert trial.run_until(trial.serves_the_spec, HOUR), trial.story


def test_the_status_names_the_cause_also_after_the_stuck_pod_is_gone(monkeypatch):
    trial = Trial(0, monkeypatch)
    trial.site.has_backlog = True
    trial.run(400)
    trial.site.apply(replace(trial.site.spec, memory=trial.site.spec.memory - 1, first=1, fault="its pods never start"))
    assert trial.run_until(trial.has_failed_and_serves, HOUR), trial.story
    trial.run(300)
    assert "a pod of h100 has not started" in judge(read_service(trial.site, **NAMES), [], stale=None).reason


@pytest.mark.parametrize("has_proven_itself", [True, False])
def test_a_deadline_that_is_raised_late_counts_from_then(has_proven_itself, monkeypatch):
    trial = Trial(0, monkeypatch)
    site = trial.site
    site.apply(trial.fitting_spec("another gate holds its pods"))
    if not has_proven_itself:
        assert trial.run_until(lambda: site.pending, 60)
        site.lost.add(site.pending)
    assert trial.run_until(trial.has_failed_and_serves, HOUR)
    trial.run(HOUR)
    site.service["metadata"]["annotations"][DEADLINE_ANNOTATION] = "1800"
    assert not trial.run_until(trial.has_failed_and_serves, 1700)
    assert trial.run_until(trial.has_failed_and_serves, 200)


def test_after_three_replacements_in_a_day_the_status_names_the_way_out(monkeypatch):
    trial = Trial(0, monkeypatch)
    for _ in range(4):
        trial.site.lost.add(trial.site.active)
        trial.run_until(trial.serves_the_spec, HOUR)
    verdict = judge(read_service(trial.site, **NAMES), [], stale=None)
    assert len(trial.site.specs) == 4
    assert verdict.outcome == "fails" and "has lost Ray's state" in verdict.reason
