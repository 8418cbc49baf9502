"""A deployment names its GPUs, and each replica takes another one."""

from types import SimpleNamespace

import pytest

from aiprod_components.errors import ConfigError
from deployments.replica.gpu import device
from deployments.replica.gpu.choice import GPUS_VARIABLE, KEEP_VISIBLE_VARIABLE, VAE_MEMORY_VARIABLE, lock_gpu, named_gpus, read_vae_memory


def test_a_new_replica_takes_the_gpu_of_one_that_has_ended(tmp_path):
    gpus = ["0", "2", "5"]
    locks = dict(lock_gpu(gpus, tmp_path, timeout=0) for _ in gpus)
    assert list(locks) == gpus
    with pytest.raises(ConfigError, match=GPUS_VARIABLE):
        lock_gpu(gpus, tmp_path, timeout=0)
    locks["2"].release()
    assert lock_gpu(gpus, tmp_path, timeout=0)[0] == "2"


@pytest.mark.parametrize(("granted", "is_shared"), [({"GPU": 1.0}, False), ({"GPU": 0.5}, True), ({"CPU": 0.02}, True)])
def test_a_replica_shares_its_gpu_unless_ray_has_granted_all_of_it(granted, is_shared, monkeypatch):
    actor = SimpleNamespace(get_actor_id=lambda: "replica", get_assigned_resources=lambda: granted)
    ray_stand_in = SimpleNamespace(is_initialized=lambda: True, get_runtime_context=lambda: actor)
    monkeypatch.setattr(device, "ray", ray_stand_in)
    assert device.has_neighbours() == is_shared


@pytest.fixture
def visible(monkeypatch):
    monkeypatch.setenv(KEEP_VISIBLE_VARIABLE, "1")
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "4,GPU-ab12,7")


def test_gpus_are_counted_among_those_that_the_operator_has_left_visible(visible, monkeypatch):
    monkeypatch.setenv(GPUS_VARIABLE, "1,2")
    assert named_gpus() == ["GPU-ab12", "7"]


@pytest.mark.parametrize("text", ["3", "-1", "0;1"])
def test_a_gpu_that_is_not_there_is_refused(text, visible, monkeypatch):
    monkeypatch.setenv(GPUS_VARIABLE, text)
    with pytest.raises(ConfigError, match=GPUS_VARIABLE):
        named_gpus()


@pytest.mark.parametrize("text", ["much", "-1", "nan"])
def test_a_room_must_be_gigabytes(text):
    assert read_vae_memory("7.5").planned == 7.5e9
    with pytest.raises(ConfigError, match=VAE_MEMORY_VARIABLE):
        read_vae_memory(text)
