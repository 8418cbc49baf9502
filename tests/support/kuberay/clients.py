"""Clients of the Service that never retry: videos on new connections, and reads on new ones, on a kept one and over gRPC."""

import sys
import threading
import time
from itertools import count

import grpc
import httpx2

from aiprod_client import video_pb2, video_pb2_grpc
from tests.support.bodies import NUM_FRAMES, needed_by
from tests.support.kuberay.node import until

SMALL = {"size": "64x64", "num_frames": 5, "num_inference_steps": 2}
LONG = {"size": "256x256", "num_frames": 49, "num_inference_steps": 50}
# Denoising takes about five times as long as decoding. Below three times, one decoder could not keep three denoisers busy.
IN_BACKLOG = {"size": "320x320", "num_frames": 49, "num_inference_steps": 100}
BACKLOG = 9  # videos
PIPELINES = ("ti2vid_two_stages", "ti2vid_one_stage", "distilled", "ic_lora", "keyframe_interpolation")
READ_SECONDS, VIDEO_SECONDS = 1.0, 3.0
SILENT_SECONDS = 60.0  # after which a call counts as failed
SEEDS = count(time.time_ns() % 10**9)  # no two jobs share a result


class Clients:
    """They call while this is entered. Leaving waits for all videos, and fails if a call or a job has.

    With a `backlog`, they keep so many long videos unfinished, instead of asking for short ones.
    """

    def __init__(self, site, *, backlog=0):
        self._backlog = backlog
        self._unfinished = []
        self._url, self._headers = f"http://{site.address}:8000", {"authorization": f"Bearer {site.key}"}
        self._kept = self._connect()
        self._channel = grpc.insecure_channel(f"{site.address}:9000", options=[("grpc.enable_retries", 0)])
        self._over, self._threads = threading.Event(), []
        self.calls, self.failures, self.ids, self.longest_wait = [], [], [], None

    def __enter__(self):
        self._began = time.monotonic()
        acts = dict.fromkeys((self._read_anew, self._read_on_kept_connection, self._read_over_grpc), READ_SECONDS)
        acts[self._fill_backlog if self._backlog else self.create] = VIDEO_SECONDS
        self._threads = [threading.Thread(target=self._repeat, args=each) for each in acts.items()]
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, kind, *_):
        self._over.set()
        for thread in self._threads:
            thread.join()
        self.close()
        if kind is None:
            self.await_videos()
            seconds = time.monotonic() - self._began
            sys.stdout.write(f"in {seconds:.0f} s, {len(self.failures)} of {len(self.calls)} calls failed; ")
            sys.stdout.write(f"the slowest of {len(self.ids)} videos took {self.longest_wait} s\n")
            assert self.calls and not self.failures, self.failures

    def close(self):
        self._kept.close()
        self._channel.close()

    def create(self, settings=SMALL):
        seed = next(SEEDS)
        with self._connect() as client:
            answer = client.post("/v1/videos", json={"prompt": f"a red ball {seed}", "seed": seed, **settings})
        self.ids.append(answer.raise_for_status().json()["id"])
        return answer.json()["id"]

    def download(self, job_id):
        with self._connect() as client:
            return client.get(f"/v1/videos/{job_id}/content", follow_redirects=True).raise_for_status().content

    def await_videos(self):
        """Wait until all accepted jobs have ended, and check that each has its video."""
        jobs = [until(lambda job=job: self._ended(job), f"the end of {job}") for job in list(self.ids)]
        assert jobs and [job for job in jobs if job["status"] != "completed"] == []
        self.longest_wait = max(job["completed_at"] - job["created_at"] for job in jobs)

    def _fill_backlog(self):
        self._unfinished = [job for job in self._unfinished if not self._ended(job)]
        while len(self._unfinished) < self._backlog:
            self._unfinished.append(self.create(IN_BACKLOG))

    def _ended(self, job_id):
        try:
            with self._connect() as client:
                job = client.get(f"/v1/videos/{job_id}").json()
        except httpx2.TransportError, ValueError:  # some tests take the API down
            return None
        return job if job.get("status") in ("completed", "failed") else None

    def _connect(self):
        return httpx2.Client(base_url=self._url, headers=self._headers, timeout=SILENT_SECONDS, verify=False)

    def _read_anew(self):
        with self._connect() as client:
            client.get("/v1/videos?limit=1").raise_for_status()

    def _read_on_kept_connection(self):
        self._kept.get("/v1/videos?limit=1").raise_for_status()

    def _read_over_grpc(self):
        stub = video_pb2_grpc.VideoServiceStub(self._channel)
        stub.ListVideos(video_pb2.ListVideosRequest(limit=1), metadata=list(self._headers.items()), timeout=SILENT_SECONDS)

    def _repeat(self, act, pause):
        while True:
            self.calls.append(act.__name__)
            try:
                act()
            except (httpx2.HTTPError, grpc.RpcError) as error:
                self.failures.append((act.__name__, f"{time.strftime('%X')} {error!r}"))
            if self._over.wait(pause):
                return


def make_video(site):
    """Return the id of a new video once it is completed."""
    clients = Clients(site)
    clients.close()
    job = clients.create()
    clients.await_videos()
    return job


def make_videos_of(site, pipelines):
    """Ask a model of our own family for a video of each pipeline, and check that all are completed."""
    clients = Clients(site)
    clients.close()
    for pipeline in pipelines:
        clients.create({"pipeline": pipeline, "size": "64x64", "num_frames": NUM_FRAMES, **needed_by(pipeline)})
    clients.await_videos()
