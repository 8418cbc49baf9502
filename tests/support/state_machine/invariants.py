"""What must hold after a run of the state machine. Each function yields a sentence for each violation."""

from collections import Counter

from sqlalchemy import func, select, text

from deployments.jobs import tables
from deployments.jobs.records import CANCELLED, COMPLETED, FINAL
from deployments.results.index import Key, Role
from deployments.storage.artifacts import batch_file_key, file_key, step_key
from tests.support.state_machine.traced import WHITE, read_traces

FORBIDDEN = "a fight"  # the prompt that moderation refuses; of WHITE it refuses the frames
REFUSED = {FORBIDDEN, WHITE}
NOTE = "INSERT INTO history VALUES (NEW.id, NEW.status);"
CHANGE = "UPDATE OF status ON jobs FOR EACH ROW"
TRIGGERS = {
    "sqlite": [
        f"CREATE TRIGGER created AFTER INSERT ON jobs BEGIN {NOTE} END",
        f"CREATE TRIGGER changed AFTER {CHANGE} BEGIN {NOTE} END",
    ],
    "postgresql": [
        f"CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {NOTE} RETURN NULL; END $$",
        f"CREATE TRIGGER changed AFTER INSERT OR {CHANGE} EXECUTE FUNCTION note()",
    ],
}


def record_history(server):
    """Let the database note each status that is written, also of jobs that are deleted before any client looks."""
    for statement in ("CREATE TABLE history (job TEXT, status TEXT)", *TRIGGERS[server.storage.database.engine.name]):
        server.write(text(statement))


def jobs_end_once(server):
    ends = Counter()
    for job, status in server.read(text("SELECT job, status FROM history")):
        ends[job] += status in FINAL
    yield from (f"{job} has ended {times} times" for job, times in ends.items() if times != 1)


def ends_as_asked(video, *, is_moderated):
    """No fault of a run is a reason for a job to fail."""
    shown = video.prompts[:1] if video.is_draft else video.prompts
    is_refused = is_moderated and not REFUSED.isdisjoint(shown)
    if video.end is not None:
        code = (video.end["error"] or {}).get("code")
        expected = "moderation_blocked" if is_refused else None
        if code != expected and not (video.was_cancelled and video.end["status"] == CANCELLED):
            yield f"{video.id} of {shown} has ended as {video.end['status']} with {video.end['error']}"
    if video.chunks is not None and ([chunk.prompt for chunk in video.chunks], video.chunks[0].seed) != (shown, video.seed):
        yield f"{video.id} shows {video.chunks}, and not {shown} with seed {video.seed}"
    if len({chunk.loras for chunk in video.chunks or ()}) > 1:
        yield f"{video.id} mixes versions of a LoRA: {video.chunks}"
    if is_moderated and any(chunk.prompt in REFUSED for stream in video.streams for chunk in read_traces(stream.data)):
        yield f"the stream of {video.id} has shown what moderation refuses"


def tenants_share_nothing(videos):
    """Tenants send equal requests, so a result that crosses between them shows as one sampling in videos of both."""
    first = {}
    for video in videos:
        for sampling in {sampling for chunk in video.chunks or () for sampling in chunk.samplings}:
            if (other := first.setdefault(sampling, video)).tenant != video.tenant:
                yield f"{video.id} of {video.tenant} shares a result with {other.id} of {other.tenant}"


def stream_equals_video(video):
    for stream in video.streams:
        chunks = read_traces(stream.data)
        if stream.error is not None:
            if not video.is_removed and video.end["status"] == COMPLETED and not video.end.get("stream_broken"):
                yield f"the stream of {video.id} broke off without a reason: {stream.error!r}"
        elif len(chunks) != (1 if video.is_draft else len(video.prompts)):
            yield f"the stream of {video.id} ended normally after {len(chunks)} of {len(video.prompts)} chunks"
        elif video.chunks is not None and not _begins_with(video.chunks, chunks, video):
            yield f"the stream of {video.id} shows {chunks}, and its file {video.chunks}"


def goes_on_or_warns(video):
    source = video.source
    if source is None or video.chunks is None or source.id in str(video.end["warnings"]):
        return
    if not _begins_with(video.chunks, source.chunks, source):
        yield f"{video.id} has {video.chunks}, its source {source.id} has {source.chunks}, and it does not warn"


def _begins_with(chunks, seen, video):
    """Return whether chunks begin with those that a client has seen of a video. A draft's lack the refiner's sampling."""
    for new, old in zip(chunks, seen, strict=False):
        is_alike = (new.prompt, new.seed, new.loras[: len(old.loras)]) == (old.prompt, old.seed, old.loras)
        is_same = new.samplings[: len(old.samplings)] == old.samplings
        if not (is_same or (is_alike and video.has_twin)):
            return False
    return True


def files_have_owners(server):
    owners = tables.result_owners.c
    jobs = {job for (job,) in server.read(select(tables.jobs.c.id))}
    owned = {batch_file_key(file) for (file,) in server.read(select(tables.files.c.id))}
    for job, *key in server.read(select(owners.job, owners.scope, owners.identity)):
        owned.update(Key(*key).files)
        if job not in jobs:
            yield f"{job} is gone, and still owns a result"
    for file in server.stored_files().keys() - owned:
        if file.split("/")[1] not in jobs:
            yield f"the file {file} has no owner"


def owners_have_files(server):
    jobs = tables.jobs.c
    kept = tables.kept_steps.c
    needed = {batch_file_key(file) for (file,) in server.read(select(tables.files.c.id))}
    needed |= {location for (location,) in server.read(select(kept.location).where(kept.bytes > 0))}
    for (output,) in server.read(select(jobs.output).where(jobs.status == COMPLETED)):
        needed |= {file_key(output["prefix"], name) for name in output["files"]}
    yield from (f"the file {file} is missing" for file in needed - server.stored_files().keys())


def drafts_have_results(server):
    jobs = tables.jobs.c
    owners = tables.result_owners.c
    lasting = select(owners.job, owners.scope, owners.identity).where(
        owners.role == Role.LASTING,
        owners.job == jobs.id,
        owners.attempt == jobs.attempt,
        jobs.status == COMPLETED,
        ~owners.identity.endswith(".paused"),  # a draft that takes all sampler steps has no such state
    )
    stored = server.stored_files()
    missing = Counter(job for job, *key in server.read(lasting) if step_key(*key) not in stored)
    checks = int(server.api.args.moderation is not None)  # the check of its request is a step without a file
    yield from (f"the draft {job} lacks {count - checks} results" for job, count in missing.items() if count > checks)


def cache_fits(server):
    ((size,),) = server.read(tables.cached_bytes)
    if (size or 0) > server.api.args.cache.max_bytes:
        yield f"the result cache has {size} bytes"


def nothing_is_left(server):
    yield from (f"the file {file} is left" for file in server.stored_files())
    for table in (tables.jobs, tables.kept_steps, tables.result_owners, tables.files):
        ((rows,),) = server.read(select(func.count()).select_from(table))
        if rows:
            yield f"{rows} rows are left in {table.name}"
