"""Draw a server's setup and a series of tenant actions, operator actions and faults from a seed, and report the violated invariants.

The seed fixes the setup and the actions. It does not fix how the server's threads interleave, so a race may need several runs.
"""

import asyncio
import json
import logging
import time
import traceback
from collections import Counter, defaultdict
from dataclasses import dataclass, field, replace
from random import Random

from sqlalchemy import exists, select, update

from aiprod_components.errors import AiprodError
from deployments.config.defaults import MODERATOR
from deployments.jobs import tables
from deployments.jobs.db.clock import Clock
from deployments.jobs.records import COMPLETED, LIVE
from deployments.results.erasure import Eraser
from deployments.telemetry.logs import SERVE_LOGGER
from tests.support.bodies import image_url, picture
from tests.support.deployments.moderation.stand_in import moderations, verdict
from tests.support.state_machine import invariants
from tests.support.state_machine.seen import Batch, Stream, Video
from tests.support.state_machine.server import DISPATCHER, LORA, TENANTS, traced_server
from tests.support.state_machine.traced import RESULT_BYTES, WHITE, read_traces

ACTIONS = 40  # of a run
TIMEOUT_SECONDS = 60.0  # after which a wait counts as endless
STORE_LOOKS = 50  # at a store that is not in order yet
PROMPTS = {"a red ball": 8, "a blue star": 4, WHITE: 1, invariants.FORBIDDEN: 1}  # few, so that jobs share results
CHUNKS = {13: 1, 37: 2, 65: 3}  # by the number of frames
OPENING = ("create", "create_draft", "create", "repeat")  # so that the next actions find videos
# The methods of `Machine`, with their weights.
USES = {
    "create": 10,
    "create_draft": 4,
    "repeat": 3,
    "finish": 4,
    "extend": 5,
    "send_batch": 2,
    "stop_batch": 1,
    "play": 3,
    "await_part": 4,
    "preview": 1,
    "cancel": 2,
    "delete": 4,
    "expire": 2,
    "ask_as_another": 2,
    "replace_lora": 2,
    "update_config": 2,
    "pause": 6,
}
FAULTS = {
    "kill_replica": 3,
    "lose_device": 2,
    "kill_dispatcher": 2,
    "restart_dispatcher": 1,
    "lose_leases": 1,
    "fill_disk": 2,
    "overload_moderator": 1,
    "repair": 3,
}


@dataclass(frozen=True)
class Setup:
    is_shared: bool
    is_moderated: bool
    has_faults: bool
    copies: int
    cache_bytes: int

    @classmethod
    def of(cls, seed):
        """Count through the setups, so that the first four seeds have each value."""
        return cls(
            is_shared=seed % 2 == 1,
            is_moderated=seed // 2 % 2 == 1,
            has_faults=seed % 5 != 0,
            copies=1 + (seed + seed // 2 + seed // 4) % 2,
            cache_bytes=(0, 10, 10_000)[seed % 3] * RESULT_BYTES,
        )


@dataclass
class Outcome:
    """A run's actions, its violations, and counts of what its clients have seen."""

    seed: int
    actions: list[str] = field(default_factory=list)
    violations: list[str] = field(default_factory=list)
    counts: Counter = field(default_factory=Counter)

    def __str__(self):
        violations = [f"VIOLATED: {each}" for each in self.violations]
        return "\n  ".join([f"seed {self.seed}: {Setup.of(self.seed)}", *self.actions, *violations])


class Machine:
    """Each action takes a random generator of its own, so that its choices do not shift those of the next."""

    def __init__(self, server, moderator, outcome):
        self.server = server
        self.outcome = outcome
        self.setup = Setup.of(outcome.seed)
        self.videos = []
        self.batches = []
        self._readers = []
        self._twins = defaultdict(list)
        self._is_moderator_busy = False
        moderator.on_text = moderator.on_image = self._moderate

    def _moderate(self, item):
        if self._is_moderator_busy:
            return 429, b"{}"
        is_refused = item == invariants.FORBIDDEN if isinstance(item, str) else item.getpixel((0, 0))[0] > 128
        return verdict(item, flagged=is_refused)

    async def act(self):
        weights = USES | FAULTS if self.setup.has_faults else USES
        for number in range(ACTIONS):
            random = Random(f"{self.outcome.seed}/{number}")
            name = OPENING[number] if number < len(OPENING) else _draw(random, weights)
            self.outcome.actions.append(name)
            await getattr(self, name)(random)

    def _note(self, *details):
        self.outcome.actions[-1] += "".join(f" {detail}" for detail in details)

    def _pick(self, random, suits=lambda video: True):
        """Return one of the latest videos that suit, or None."""
        if not (videos := [video for video in self.videos if not video.is_removed and suits(video)]):
            return None
        video = random.choice(videos[-4:])
        self._note(video.id)
        return video

    async def _ask(self, tenant, method, path, *, expect=(200,), **options):
        answer = await self.server.http[tenant].request(method, f"/v1/{path}", **options)
        assert answer.status_code in expect, f"{method} {path} answers {answer.status_code}: {answer.text[:300]}"
        return answer

    async def _add(self, tenant, path, **options):
        """Post new work, and return its id. None: the disk is full."""
        disk = self.server.disk
        answer = (await self.server.http[tenant].post(f"/v1/{path}", **options)).json()
        if (disk.says_full or disk.refuses) and "id" not in answer and answer["error"]["code"] == "storage_full":
            self.outcome.counts["requests refused for a full disk"] += 1
            return None
        assert "id" in answer and not disk.says_full, f"POST {path} answers {answer}"
        self._note("->", answer["id"])
        return answer["id"]

    async def _until(self, condition, what):
        """Wait, while the leases of killed dispatchers run out and broken replicas are replaced."""
        server = self.server
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not condition():
            assert time.monotonic() < deadline, f"the wait for {what} does not end; live jobs: {self._live_jobs()}"
            server.expire_leases(each for each in server.cluster.dispatchers.processes if not each.is_serving)
            await asyncio.to_thread(server.check_replicas)
            await asyncio.sleep(0.03)

    def _live_jobs(self):
        jobs = tables.jobs.c
        return {job: rest for job, *rest in self.server.read(select(jobs.id, jobs.status, jobs.attempt).where(jobs.status.in_(LIVE)))}

    async def _look(self, video):
        """Note how a video has ended, if it has, and download it."""
        shown = (await self._ask(video.tenant, "GET", f"videos/{video.id}")).json()
        if shown["status"] not in LIVE:
            video.end = shown
        if shown["status"] == COMPLETED:
            chunks = read_traces((await self._ask(video.tenant, "GET", f"videos/{video.id}/content")).content)
            assert video.chunks in (None, chunks), f"the file of {video.id} has changed"
            video.chunks = chunks

    async def _completes(self, video):
        await self.repair()
        await self._until(lambda: video.id not in self._live_jobs(), video.id)
        await self._look(video)
        return video.chunks is not None

    def _video_of(self, job, tenant, body):
        chunks = CHUNKS[body["num_frames"]]
        twins = self._twins[tenant, body["prompt"], body["pipeline"], body["seed"], "loras" in body, chunks > 1]
        twins.append(job)
        return Video(job, tenant, [body["prompt"]] * chunks, body["seed"], is_draft=body.get("draft", False), body=body, twins=twins)

    def _follow(self, video, *, is_streamed):
        self.videos.append(video)
        if is_streamed:
            self._readers.append(asyncio.create_task(self._read_stream(video)))

    async def _read_stream(self, video, pause=0.0):
        """Read from the service, since the HTTP client in this process would wait for the whole answer."""
        service = self.server.api.service
        video.streams.append(stream := Stream())
        caller = await service.authenticate(self.server.keys[video.tenant], scope="read")
        try:
            async for piece in service.stream(video.id, caller=caller):
                stream.data += piece.data
                await asyncio.sleep(pause)
        except AiprodError as error:
            stream.error = error

    async def create(self, random, *, draft=False):
        tenant = random.choice(TENANTS)
        body = _draw_body(random) | {"draft": draft, "stream": random.random() < 0.6, "priority": random.choice((-50, 0, 50))}
        await self._create(tenant, body)

    async def _create(self, tenant, body):
        self._note(tenant, _describe(body))
        if job := await self._add(tenant, "videos", json=body):
            self._follow(self._video_of(job, tenant, body), is_streamed=body["stream"])

    async def create_draft(self, random):
        await self.create(random, draft=True)

    async def repeat(self, random):
        """Send the request of a finished video again, mostly as another tenant."""
        video = self._pick(random, lambda video: video.body)
        if video and await self._completes(video):
            await self._create(random.choice(TENANTS), video.body)

    async def finish(self, random):
        draft = self._pick(random, lambda video: video.is_draft)
        if draft and await self._completes(draft):
            await self.replace_lora(random, chance=0.3)
            job = await self._add(draft.tenant, f"videos/{draft.id}/finish")
            self._follow(draft.continue_as(job), is_streamed=True)

    async def extend(self, random):
        source = self._pick(random, lambda video: not video.is_draft)
        if source and await self._completes(source):
            await self.replace_lora(random, chance=0.3)
            prompt = _draw(random, PROMPTS)
            self._note(prompt)
            job = await self._add(source.tenant, "videos/extensions", json={"video": {"id": source.id}, "prompt": prompt, "seconds": 0.25})
            self._follow(source.continue_as(job, prompt), is_streamed=True)

    async def send_batch(self, random):
        tenant = random.choice(TENANTS)
        bodies = [_draw_body(random) for _ in range(random.choice((1, 2, 3, 10)))]
        self._note(tenant, *map(_describe, bodies))
        lines = [{"custom_id": str(number), "method": "POST", "url": "/v1/videos", "body": body} for number, body in enumerate(bodies)]
        content = "\n".join(map(json.dumps, lines)).encode()
        if file := await self._add(tenant, "files", data={"purpose": "batch"}, files={"file": ("lines.jsonl", content)}):
            batch = await self._add(tenant, "batches", json={"input_file_id": file, "endpoint": "/v1/videos", "completion_window": "24h"})
            self.batches.append(Batch(batch, tenant, file, [self._video_of("", tenant, body) for body in bodies]))

    async def stop_batch(self, random):
        for batch in self.batches[-1:]:
            batch.was_stopped = True
            if random.random() < 0.5:
                self._note(batch.id, "by cancelling")
                await self._ask(batch.tenant, "POST", f"batches/{batch.id}/cancel", expect=(200, 409))
            else:
                self._note(batch.id, "by the end of its window")
                self.server.write(update(tables.batches).where(tables.batches.c.id == batch.id).values(deadline=Clock()))

    async def play(self, random):
        """Read a stream late and slowly."""
        if video := self._pick(random):
            self._readers.append(asyncio.create_task(self._read_stream(video, pause=0.1)))

    async def await_part(self, random):
        """Wait until a stream has begun, so that the next actions meet it halfway."""
        if video := self._pick(random, lambda video: video.streams and len(video.prompts) > 1):
            await self.repair()
            await self._until(lambda: video.streams[0].data or video.streams[0].error, f"the stream of {video.id}")
            await self.replace_lora(random, chance=0.3)

    async def preview(self, random):
        if video := self._pick(random):
            await self._ask(video.tenant, "GET", f"videos/{video.id}/content?variant=preview", expect=(200, 404, 409))

    async def cancel(self, random):
        if video := self._pick(random):
            answer = await self._ask(video.tenant, "POST", f"videos/{video.id}/cancel", expect=(200, 409))
            video.was_cancelled |= answer.is_success

    async def delete(self, random):
        if video := self._pick(random):
            await self._look(video)
            video.is_removed = True
            await self._ask(video.tenant, "DELETE", f"videos/{video.id}")
            await self._ask(video.tenant, "GET", f"videos/{video.id}", expect=(404,))

    async def expire(self, random):
        if video := self._pick(random):
            await self._completes(video)
            video.is_removed = True
            self._pass_retention(tables.jobs.c.id == video.id)

    def _pass_retention(self, *which):
        self.server.write(update(tables.jobs).where(*which).values(expires_at=tables.jobs.c.expires_at - 8 * 86_400))

    async def ask_as_another(self, random):
        if (video := self._pick(random)) is None:
            return
        other = random.choice([tenant for tenant in TENANTS if tenant != video.tenant])
        for method, path in (("GET", ""), ("GET", "/content"), ("GET", "/stream"), ("POST", "/cancel"), ("DELETE", "")):
            await self._ask(other, method, f"videos/{video.id}{path}", expect=(404,))
        assert video.id not in await self._list(other, "videos"), f"{other} sees {video.id}"
        for batch in (batch for batch in self.batches if batch.tenant != other):
            for path in (f"batches/{batch.id}", f"files/{batch.file}/content"):
                await self._ask(other, "GET", path, expect=(404,))

    async def _list(self, tenant, kind):
        return [each["id"] for each in (await self._ask(tenant, "GET", f"{kind}?limit=100")).json()["data"]]

    async def replace_lora(self, random, chance=1.0):
        if random.random() < chance:
            self._note(f"(the LoRA becomes {self.server.install_next_lora()})")

    async def pause(self, random):
        await asyncio.sleep(random.uniform(0.0, 0.15))

    async def kill_replica(self, random):
        """Kill a replica, if possible one that works."""
        replicas = [(pool, process) for pool in self.server.pools for process in pool.serving]
        pool, process = random.choice([(pool, process) for pool, process in replicas if process.calls] or replicas)
        self._note(pool.name)
        process.kill(is_preempted=random.random() < 0.3)
        self.server.start_replica(pool)

    async def lose_device(self, random):
        random.choice(list(self.server.samplers())).has_lost_device = True

    async def update_config(self, random):
        pool = random.choice([pool for pool in self.server.pools if pool.name != MODERATOR])
        self._note(pool.name)
        pool.update_config({"threads": 1, "batch": random.choice((1, 4)), "prompts": random.sample(list(PROMPTS), 2)})

    async def kill_dispatcher(self, random):
        random.choice(self.server.cluster.dispatchers.serving).kill()
        self.server.start_dispatcher()

    async def restart_dispatcher(self, random):
        process = random.choice(self.server.cluster.dispatchers.serving)
        self.server.start_dispatcher()
        await asyncio.to_thread(process.stop)

    async def lose_leases(self, random):
        """Take its jobs from a dispatcher that goes on working, as one does that was suspended."""
        self.server.expire_leases([random.choice(self.server.cluster.dispatchers.serving)])
        self.server.storage.jobs.reap(DISPATCHER["max_attempts"])

    async def fill_disk(self, random):
        disk = self.server.disk
        disk.refuses = True
        disk.says_full = random.random() < 0.5
        self._note("and it says so" if disk.says_full else "as by a quota")

    async def overload_moderator(self, random):
        self._is_moderator_busy = True

    async def repair(self, random=None):
        self.server.disk.says_full = False
        self.server.disk.refuses = False
        self._is_moderator_busy = False

    async def settle(self):
        """Wait until all work has ended, and fetch its results."""
        await self.repair()
        await self._until(lambda: not self.server.read(select(tables.batches.c.id).where(tables.is_unfinished_batch)), "the batches")
        await self._until(lambda: not self._live_jobs(), "the jobs")
        await self._until(lambda: all(reader.done() for reader in self._readers), "the streams")
        await self._until(lambda: not any(process.calls for pool in self.server.pools for process in pool.serving), "the replicas")
        await asyncio.gather(*self._readers)
        for batch in self.batches:
            await self._read_results(batch)
        for video in self.videos:
            if not video.is_removed:
                await self._look(video)

    async def _read_results(self, batch):
        shown = (await self._ask(batch.tenant, "GET", f"batches/{batch.id}")).json()
        results = []
        for file in filter(None, (shown["output_file_id"], shown["error_file_id"])):
            results += map(json.loads, (await self._ask(batch.tenant, "GET", f"files/{file}/content")).text.splitlines())
        numbers = [int(result["custom_id"]) for result in results]
        assert sorted(numbers) == list(range(len(batch.videos))), f"{batch.id} has results for the lines {numbers}"
        excused = {"moderation_blocked", *(("batch_cancelled", "batch_expired") if batch.was_stopped else ())}
        for number, result in zip(numbers, results, strict=True):
            self.outcome.counts["lines of batches"] += 1
            if result["error"] is None:
                self.videos.append(replace(batch.videos[number], id=result["response"]["body"]["id"]))
            else:
                assert result["error"]["code"] in excused, f"a line of {batch.id} has failed: {result}"

    async def check(self):
        """Check the invariants. Then let all videos be deleted or expire, and check that nothing is left."""
        violations = self.outcome.violations
        violations += invariants.jobs_end_once(self.server)
        violations += invariants.tenants_share_nothing(self.videos)
        for video in self.videos:
            violations += invariants.ends_as_asked(video, is_moderated=self.setup.is_moderated)
            violations += invariants.stream_equals_video(video)
            violations += invariants.goes_on_or_warns(video)
            self.outcome.counts.update(_kinds_of(video))
        await self._check_store(
            invariants.files_have_owners, invariants.owners_have_files, invariants.drafts_have_results, invariants.cache_fits
        )
        for video in self.videos[::2]:
            if not video.is_removed:
                await self._ask(video.tenant, "DELETE", f"videos/{video.id}")
        self._pass_retention()
        for tenant in TENANTS:
            for file in await self._list(tenant, "files"):
                await self._ask(tenant, "DELETE", f"files/{file}")
        await self._check_store(invariants.nothing_is_left)

    async def _check_store(self, *checks):
        """Give the dispatchers' sweeps the time to make the checks hold. Only faults may leave work for the hourly clearing."""
        eraser = Eraser(self.server.storage)
        for _ in range(STORE_LOOKS):
            if not (found := [violation for check in checks for violation in check(self.server)]):
                return
            await asyncio.sleep(0.2)
            if self.setup.has_faults:
                self.server.write(update(tables.kept_steps).where(~exists().where(tables.owns_result)).values(used_at=0))
                eraser.delete_orphans()
        self.outcome.violations += found


def _draw(random, weights):
    return random.choices(list(weights), list(weights.values()))[0]


def _draw_body(random):
    body = {
        "prompt": _draw(random, PROMPTS),
        "pipeline": _draw(random, {"ti2vid_one_stage": 3, "ti2vid_two_stages": 1}),
        "num_frames": random.choice(list(CHUNKS)),
        "seed": random.randrange(2),
    }
    if random.random() < 0.5:
        body["loras"] = [{"name": LORA}]
    if random.random() < 0.15:
        body["input_reference"] = image_url(picture(colour="black"))
    return body | {"size": "64x64", "num_inference_steps": 6}


def _describe(body):
    values = [body[name] for name in ("prompt", "pipeline", "num_frames", "seed")]
    return [*values, *filter(body.get, ("loras", "input_reference", "stream"))]


def _kinds_of(video):
    """Name the cases that a video stands for, to show what the runs have reached."""
    yield "videos deleted before their end" if video.end is None else f"videos {(video.end['error'] or {}).get('code', COMPLETED)}"
    if video.source is not None and video.chunks is not None:
        kind = "finished drafts" if video.source.is_draft else "extensions"
        yield f"{kind} that {'warn' if video.source.id in str(video.end['warnings']) else 'go on'}"
    if video.end is not None and video.end.get("stream_broken"):
        yield "streams broken off"
    yield from ("whole streams" for stream in video.streams if stream.error is None)


class _Tracebacks(logging.Handler):
    """Takes each traceback in the server's log for a violation: the faults of a run are all of kinds that it should expect."""

    def __init__(self, outcome):
        super().__init__(logging.ERROR)
        self._outcome = outcome

    def emit(self, record):
        if record.exc_info:
            self._outcome.violations.append(f"the server logs: {self.format(record)}")


async def _run(outcome, folder, database):
    setup = Setup.of(outcome.seed)
    log = logging.getLogger(f"{SERVE_LOGGER}.aiprod")
    with moderations() as moderator:
        moderation = moderator.settings() if setup.is_moderated else None
        settings = {"database": database, "cache": {"max_bytes": setup.cache_bytes}, "moderation": moderation}
        async with traced_server(folder, shared=setup.is_shared, copies=setup.copies, **settings) as server:
            invariants.record_history(server)
            machine = Machine(server, moderator, outcome)
            log.addHandler(handler := _Tracebacks(outcome))
            log.propagate = False  # the faults cause errors all the time
            try:
                async with asyncio.timeout(5 * TIMEOUT_SECONDS):
                    await machine.act()
                    await machine.settle()
                    await machine.check()
            finally:
                log.removeHandler(handler)
                log.propagate = True


def run_machine(seed, folder, database=None):
    """Make one run in an empty folder, on SQLite or in an empty PostgreSQL schema."""
    outcome = Outcome(seed)
    try:
        asyncio.run(_run(outcome, folder, database))
    except Exception:  # noqa: BLE001 - it is reported with the actions that led to it
        outcome.violations.append(traceback.format_exc(limit=-6))
    return outcome
