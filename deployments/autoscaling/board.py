"""Coordinate the autoscaling policies of all Serve applications, so that they can divide a fixed number of GPUs.

Serve gives each application its own policy object, and calls the policies one after the other in its controller.
The policies must see each other's deployments. So they share one object, the `Board`, on which each policy puts a
`Post` with the state of each of its deployments.

A restarted controller has an empty board, and begins with Serve's current replica targets.
Deployments are named APPLICATION.DEPLOYMENT.
"""

import json
import math
from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from functools import cache

from deployments.autoscaling.division import PAYBACK_STARTS, Bid, ReplicaCounts, divide
from deployments.config.autoscaling import GPUsArgs
from deployments.telemetry.logs import logger

log = logger(__name__)

POST_EXPIRY_SECONDS = 30.0  # a deployment without a post for this long counts as deleted
# A deployment that jobs need is "overdue" once it has had no replica for OVERDUE_STARTS * `start_seconds` (a replica's
# start time). Its GPU may have been lost with a node, so the other deployments then free a GPU for it.
OVERDUE_STARTS = 10
MAX_STARTUP_WAIT_SECONDS = 600.0  # max time that a new cluster's other applications wait for a deployment's first replicas
# If an overdue deployment does not start even on a GPU that was freed for it, the deployment is probably broken.
# So the time until it is overdue again grows by this factor each time.
BACKOFF_FACTOR = 8


@dataclass(frozen=True)
class Post:
    """Describes a deployment as its policy last saw it."""

    at: float  # the time of this post
    target: int  # the number of replicas that Serve aims for
    ready: int  # the number of replicas that are serving
    min_replicas: int
    max_replicas: int
    useful: int  # the number of replicas that the pending jobs can keep busy
    is_needed: bool  # some job or call needs the deployment
    # The pending work by deadline: {60: 5} means that 5 seconds of work are due in 60 seconds. None means unknown.
    work: Mapping[float, float] | None
    first: int = 1  # the number of replicas that the deployment starts with


class StartupTracker:
    """Tracks which deployments still wait for their first replicas.

    Autoscaling pauses meanwhile. Added replicas would compete with the first ones for GPUs, and Serve counts an
    application as running only when the added replicas run too. So an upgrade under a backlog would need every GPU
    before it had proven that its stages load.
    """

    def __init__(self) -> None:
        self._began_at = math.inf
        self._have_started: set[str] = set()

    def note(self, posts: Mapping[str, Post], *, now: float) -> None:
        """Record which deployments have got their first replicas."""
        self._began_at = min(self._began_at, now)
        self._have_started &= posts.keys()
        self._have_started.update(name for name, post in posts.items() if post.ready >= min(post.first, post.target))

    def holds(self, posts: Mapping[str, Post], own: Collection[str], *, now: float, timeout: float) -> bool:
        """Return whether the `own` deployments must not grow, because some deployment still waits for its first replicas.

        This ends after `timeout` seconds, unless jobs need one of the `own` deployments that has no replica at all.
        """
        waiting = {name: post for name, post in posts.items() if name not in self._have_started}
        stops_jobs = any(name in own and post.is_needed and not post.ready for name, post in waiting.items())
        return stops_jobs or (bool(waiting) and now - self._began_at <= timeout)


class FixedGPUs:
    """Tracks how one fixed set of GPUs is divided among deployments."""

    def __init__(self, args: GPUsArgs) -> None:
        self.args = args
        self.counts: ReplicaCounts = {}
        self._needed_at: dict[str, float] = {}
        self._served_at: dict[str, float] = {}
        self._tries = Counter[str]()  # GPUs freed for a deployment since it last served
        self._proven = args.count
        self._doubted_until = -math.inf

    def update(self, posts: Mapping[str, Post], start: StartupTracker, *, now: float) -> None:
        # Its deployments belong to several models, so one that never starts must not hold the others for ever.
        is_starting = start.holds(posts, (), now=now, timeout=OVERDUE_STARTS * self.args.start_seconds)
        posts = {name: posts[name] for name in self.args.deployments if name in posts}
        before = {name: self.counts.get(name, post.target) for name, post in posts.items()}
        bids = {name: self._bid(name, post, before[name], now) for name, post in posts.items()}
        gpus = self._usable(bids, now)
        if gpus < self.args.count:  # replicas that wait for a node would compete for a freed GPU
            bids = {name: replace(bid, max_replicas=max(bid.ready, bid.min_replicas)) for name, bid in bids.items()}
        is_incomplete = len(posts) < len(self.args.deployments)  # the others may be about to start on theirs
        if is_starting or is_incomplete:
            gpus = min(gpus, sum(bid.gpus * before[name] for name, bid in bids.items()))
        self.counts = divide(gpus, bids, before, start=self.args.start_seconds)
        for name, count in self.counts.items():
            if count != before[name]:
                message = "deployment %s goes from %d to %d replicas: %.0f s of work are due"
                log.info(message, name, before[name], count, bids[name].due_seconds)

    def _bid(self, name: str, post: Post, share: int, now: float) -> Bid:
        payback = PAYBACK_STARTS * self.args.start_seconds
        if post.is_needed or (share and name not in self._needed_at):
            self._needed_at[name] = now
        # A short gap between two jobs must not cost a start.
        is_idle = now - self._needed_at.get(name, -math.inf) > payback
        work = post.work or {}
        due = sum(seconds * payback / max(horizon, payback) for horizon, seconds in work.items())
        bid = Bid(
            gpus=self.args.deployments[name],
            ready=post.ready,
            min_replicas=max(post.min_replicas, 0 if is_idle else 1),
            max_replicas=post.max_replicas,
            useful_replicas=post.useful,
            due_seconds=due,
            deferred_seconds=sum(work.values()) - due,
            is_idle=is_idle,
        )
        if post.work is None and not is_idle:
            # Nobody knows its work yet, so it gives a GPU only to a deployment that has none.
            return replace(bid, useful_replicas=share, due_seconds=math.inf)
        return bid

    def _usable(self, bids: Mapping[str, Bid], now: float) -> int:
        """Return how many GPUs to divide.

        A needed deployment that gets no replica may wait for a lost node. Then only the GPUs that
        serve are divided for a while, which makes the others give one up. If that does not
        help, the deployment is probably broken, so the next try comes much later.
        """
        timeout = OVERDUE_STARTS * self.args.start_seconds
        overdue: list[str] = []
        for name, bid in bids.items():
            if bid.ready:
                self._tries[name] = 0
            if bid.ready or bid.is_idle or name not in self._served_at:
                self._served_at[name] = now
            waited = now - max(self._served_at[name], self._doubted_until)
            if waited > timeout * BACKOFF_FACTOR ** self._tries[name]:
                overdue.append(name)
        if overdue and any(bid.ready > bid.min_replicas for bid in bids.values()):
            log.warning("deployment %s has no replica: others free a GPU", ", ".join(overdue))
            self._tries.update(overdue)
            self._proven = min(sum(bid.gpus * bid.ready for bid in bids.values()), self.args.count)
            self._doubted_until = now + timeout
        return self._proven if now < self._doubted_until else self.args.count


class Board:
    """The latest posts of all deployments that scale by work."""

    def __init__(self) -> None:
        self._posts: dict[str, Post] = {}
        self._fixed_gpus: dict[str, FixedGPUs] = {}  # by their args as text
        self._asked_at: dict[str, float] = {}
        self._start = StartupTracker()

    def post(self, posts: Mapping[str, Post], *, now: float) -> None:
        """Take an application's posts, and forget what no policy has mentioned for long."""
        since = now - POST_EXPIRY_SECONDS
        self._posts = {name: post for name, post in self._posts.items() if post.at >= since}
        self._posts |= posts
        self._start.note(self._posts, now=now)
        self._asked_at = {key: at for key, at in self._asked_at.items() if at >= since}
        self._fixed_gpus = {key: self._fixed_gpus[key] for key in self._asked_at}

    def divide(self, args: GPUsArgs, *, now: float) -> ReplicaCounts:
        """Divide a set of GPUs by the latest posts."""
        key = json.dumps(args.model_dump(), sort_keys=True)
        self._asked_at[key] = now
        self._fixed_gpus.setdefault(key, FixedGPUs(args)).update(self._posts, self._start, now=now)
        return self._fixed_gpus[key].counts

    def holds(self, own: Collection[str], *, now: float) -> bool:
        """Return whether an application's deployments must not grow, because first replicas are still starting."""
        return self._start.holds(self._posts, own, now=now, timeout=MAX_STARTUP_WAIT_SECONDS)

    @property
    def maxima(self) -> dict[str, int]:
        return {name: post.max_replicas for name, post in self._posts.items()}

    @property
    def counts(self) -> ReplicaCounts:
        """The replicas of the deployments on fixed GPUs. After a change of config, the new ones."""
        keys = sorted(self._fixed_gpus, key=self._asked_at.__getitem__)
        return {name: count for key in keys for name, count in self._fixed_gpus[key].counts.items()}


@cache
def the_board() -> Board:
    """Return this process's board.

    Serve pickles this package by value, which would give each policy a copy of a variable or of a
    plain function. A cached function is pickled by its name.
    """
    return Board()
