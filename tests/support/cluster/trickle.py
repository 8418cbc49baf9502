"""Send a cluster a steady trickle of jobs and other requests, and record the API's latency and each job's changes in the database."""

import threading
import time
from collections import defaultdict
from dataclasses import dataclass
from itertools import count, pairwise

import httpx2

from tests.support.cluster.network import TIMEOUT, until
from tests.support.cluster.nodes import Cluster
from tests.support.cluster.stores import connect

SMALL = {"pipeline": "ti2vid_two_stages", "size": "64x64", "num_frames": 5, "num_inference_steps": 2}
LONG = SMALL | {"num_frames": 17, "num_inference_steps": 100}  # its draft outlasts a write of the progress, on a fast machine too
JOB_SECONDS, PROBE_SECONDS = 3.0, 1.5
SILENT_SECONDS = 60.0  # after which a request counts as unanswered
SEEDS = count(time.time_ns() % 10**9)  # no two jobs share a result
# The database itself notes each change of a job.
WITNESS = """
CREATE TABLE IF NOT EXISTS witness (id text, at float8, status text, owner text, stage text);
CREATE OR REPLACE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO witness VALUES (NEW.id, extract(epoch FROM clock_timestamp()), NEW.status, NEW.owner,
        CASE WHEN NEW.progress::text IS DISTINCT FROM OLD.progress::text THEN NEW.progress->>'stage' END);
    RETURN NULL; END $$;
CREATE OR REPLACE TRIGGER note AFTER UPDATE OF version ON jobs FOR EACH ROW EXECUTE FUNCTION note();
"""


@dataclass(frozen=True)
class Answer:
    """One request. `status` is 0 where no answer came."""

    route: str
    at: float
    seconds: float
    status: int
    retry_after: str | None


@dataclass(frozen=True)
class Change:
    """A job's row after a change. `stage` is the one whose report made it."""

    at: float
    status: str
    owner: str | None
    stage: str | None


class Trickle:
    """While it is entered, one API gets a job every three seconds, and a request to each of some other routes twice as often."""

    def __init__(self, cluster: Cluster, key: str):
        self._cluster, self._client = cluster, cluster.client(key, timeout=SILENT_SECONDS)
        self.ids, self.answers, self._over = list[str](), list[Answer](), threading.Event()
        self._threads = []

    def __enter__(self):
        self.sql(WITNESS)
        first = self.create()
        until(lambda: self.completed([first]), "the first job is completed")
        routes = ("/healthz", "/readyz", "/metrics", "/v1/graph", "/v1/videos", f"/v1/videos/{first}/content")
        acts = [(self.create, JOB_SECONDS), *((lambda path=path: self._send("GET", path), PROBE_SECONDS) for path in routes)]
        self._threads = [threading.Thread(target=self._repeat, args=each, daemon=True) for each in acts]
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, kind, *_):
        self._over.set()
        if kind is None:
            for thread in self._threads:
                thread.join(TIMEOUT)
            live = "SELECT id FROM jobs WHERE id = ANY(%s) AND completed_at IS NULL"
            until(lambda: not self.sql(live, self.ids), "all jobs have ended", pause=1)
        self._client.close()

    def _repeat(self, act, pause):
        while not self._over.wait(pause):
            act()

    def _send(self, method, path, **options):
        began = time.time()
        try:
            answer = self._client.request(method, path, **options)
        except httpx2.HTTPError:
            answer = httpx2.Response(0)
        route = "create" if method == "POST" else path.rpartition("/")[2]
        self.answers.append(Answer(route, began, time.time() - began, answer.status_code, answer.headers.get("retry-after")))
        return answer

    def create(self, settings=SMALL):
        """Ask for a job until the API has taken it, as a client that retries with its idempotency key."""
        seed = next(SEEDS)
        options = {"json": {"prompt": f"a red ball bounces {seed}", "seed": seed, **settings}, "headers": {"idempotency-key": str(seed)}}
        answer = until(lambda: (sent := self._send("POST", "/v1/videos", **options)).is_success and sent, "a job is accepted", pause=1)
        self.ids.append(answer.json()["id"])
        return answer.json()["id"]

    def start_draft(self, *, owner=""):
        """Return a new job once the denoiser works on it, for a dispatcher on the host `owner`."""
        begun = "SELECT status, owner FROM jobs WHERE id = %s AND (progress->>'step' <> 'prompt' OR status = 'completed')"
        for _ in range(30):
            job = self.create(LONG)
            ((status, claimed_by),) = until(lambda job=job: self.sql(begun, job), "the denoiser works on a draft", pause=0.1)
            if status != "completed" and claimed_by.startswith(owner):
                return job
            until(lambda job=job: self.completed([job]), "the other dispatcher's job is completed")
        raise AssertionError(f"no draft was seen at work for a dispatcher on {owner or 'any host'}")

    def sql(self, statement, *values):
        with connect(self._cluster.network) as connection:
            cursor = connection.execute(statement, values or None)
            return cursor.fetchall() if cursor.description else []

    def completed(self, ids):
        return len(self.sql("SELECT id FROM jobs WHERE id = ANY(%s) AND status = 'completed'", ids)) == len(ids)

    def await_flow(self):
        """Wait until all jobs so far, and a new one, are completed."""
        ids = [self.create(), *self.ids]
        until(lambda: self.completed(list(set(ids))), "jobs flow", pause=1)

    def changes(self):
        """Return the changes of each job that was accepted, in order."""
        found = defaultdict(list)
        for job, *change in self.sql("SELECT id, at, status, owner, stage FROM witness WHERE id = ANY(%s) ORDER BY at", self.ids):
            found[job].append(Change(*change))
        return {job: found[job] for job in self.ids}

    def completions(self):
        return sorted(change.at for changes in self.changes().values() for change in changes if change.status == "completed")

    def longest_pause(self):
        """Return begin and end of the longest time in which no job was completed."""
        return max(pairwise(self.completions()), key=lambda pause: pause[1] - pause[0])

    def longest_wait_for_an_idle_stage(self):
        """Return seconds, job and stage of the longest wait of a claimed job for a stage that had a replica and reported on no job.

        Time in the queue does not count: there a job waits for a slot, which jobs hold that wait for a stage without a replica.
        """
        ready, killed, jobs, waits = self._cluster.ready_times(), self._cluster.killed, self.changes(), []
        reports = sorted((change.at, change.stage) for changes in jobs.values() for change in changes if change.stage)
        for job, changes in jobs.items():
            for before, after in pairwise(changes):
                for born in ready[after.stage]:
                    begin, end = max(born, before.at), min([after.at, *(at for at in killed[after.stage] if at > born)])
                    busy = [at for at, stage in reports if stage == after.stage and begin < at < end]
                    waits += [(later - earlier, job, after.stage) for earlier, later in pairwise([begin, *busy, end])]
        return max(waits)

    def faults(self):
        """Name the jobs that were not completed exactly once, and answers that are neither a result nor a 503."""
        ends = {
            job: [each.status for each in changes if each.status not in ("queued", "in_progress")]
            for job, changes in self.changes().items()
        }
        wrong = [f"{job}: {statuses}" for job, statuses in ends.items() if statuses != ["completed"]]
        return wrong + sorted({f"{answer.route}: {answer.status}" for answer in self.answers if answer.status not in (200, 503)})
