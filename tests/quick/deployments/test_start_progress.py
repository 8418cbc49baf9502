"""A replica loads on its threads, and reports that it advances."""

import itertools
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import pytest
import torch

from deployments.config.settings import StageConfig
from deployments.local import start_progress
from deployments.replica.loader import load_stages


@pytest.mark.parametrize("moved", [0, start_progress.MIN_BYTES])
def test_only_a_process_that_moves_data_reports_progress(moved, tmp_path, monkeypatch):
    file = tmp_path / "progress"
    file.touch()
    looks = itertools.count()
    has_looked = threading.Event()

    def count_bytes():
        look = next(looks)
        if look == 1:
            os.utime(file, (0, 0))
        if look == 2:
            has_looked.set()
        return look * moved

    monkeypatch.setenv(start_progress.PROGRESS_FILE_VARIABLE, str(file))
    monkeypatch.setattr(start_progress, "INTERVAL_SECONDS", 0.001)
    monkeypatch.setattr(start_progress, "_moved_bytes", count_bytes)
    with start_progress.reporting_progress():
        assert has_looked.wait(60)
        assert bool(file.stat().st_mtime) == bool(moved)


def test_stages_load_with_the_configured_threads():
    seen = []
    gpu = Mock(load=lambda *_: seen.append(torch.get_num_threads()))
    with ThreadPoolExecutor(1) as thread:
        granted = thread.submit(torch.get_num_threads).result()
        load_stages([Mock()], StageConfig(threads=granted + 1), thread=thread, gpu=gpu)
    assert seen == [granted + 1]
