"""Open everything that outlives the server's processes: the job database, the artifact store and the server's secret."""

import os
import secrets
import shlex
import stat
import tempfile
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from aiprod_components.errors import ConfigError
from aiprod_components.files.presence import exists, is_dir
from aiprod_components.files.private_files import is_private, make_private, make_private_folder
from deployments.config.settings import ApiArgs
from deployments.disks import DiskSpace
from deployments.jobs.analytics import EndedJobs
from deployments.jobs.audit_log import AuditLog
from deployments.jobs.awaited import AwaitedVideos
from deployments.jobs.batches import BatchStore
from deployments.jobs.db.database import Database, find_database, find_or_create_database, open_database
from deployments.jobs.files import FileStore
from deployments.jobs.gauges import GaugeReader
from deployments.jobs.keys import PEPPER_BYTES, KeyStore, webhook_secret
from deployments.jobs.leftovers import Leftovers
from deployments.jobs.live import LiveJobs
from deployments.jobs.outbox import Outbox
from deployments.jobs.store import JobStore
from deployments.jobs.tenants import TenantStore
from deployments.storage.artifacts import ArtifactStore, has_only_artifacts, sync
from deployments.storage.buckets import SHORT_TIMEOUTS
from deployments.storage.data_folder import LOCK_FILE, translate_folder_errors
from deployments.storage.pairing import STORE_ERRORS, Pairing
from deployments.storage.revocations import Revocations

# An existing data folder that has other uses too must not be made private. These two constants help to detect such uses.
OWN_NAMES = ("artifacts", "loras", "pepper", LOCK_FILE)  # what the server itself puts into the folder, besides the database
DEFAULT_FOLDER_MODE = 0o755  # any other mode means that somebody has chosen the folder's permissions


@dataclass(frozen=True)
class Storage:
    """Holds the stores of one server. All but `artifacts` are views of the `database`. Their methods block: call them in a thread."""

    database: Database
    jobs: JobStore
    awaited: AwaitedVideos  # the videos that queued jobs wait for
    batches: BatchStore
    files: FileStore  # the records of uploaded files and batch files
    live: LiveJobs  # queries about unfinished and recent jobs
    ended: EndedJobs  # queries about ended jobs, such as usage reports
    audit_log: AuditLog  # the log of operators' actions
    outbox: Outbox  # the webhooks to deliver
    gauges: GaugeReader  # the counts for Prometheus' gauges
    keys: KeyStore
    tenants: TenantStore
    leftovers: Leftovers  # where in the artifact store a crash may have left orphaned files
    artifacts: ArtifactStore
    folder: Path  # the data folder
    pepper: bytes  # the server's secret, with which API keys are hashed and webhook secrets are derived
    reserve_bytes: int | None = None  # the free disk space below which new work is refused; None for the default

    @property
    def pairing(self) -> Pairing:
        return Pairing(self.database, self.artifacts, data_folder=self.folder)

    @property
    def revocations(self) -> Revocations:
        return Revocations(self.database, self.keys, self.artifacts)

    def measure_disks(self) -> dict[str, DiskSpace]:
        """Return the disk space of the stores `database` and `artifacts`, leaving out a store that is not on a local disk."""
        sqlite_space = self.database.space  # None for PostgreSQL
        spaces = {
            "database": None if sqlite_space is None else sqlite_space.measure(self.reserve_bytes),
            "artifacts": self.artifacts.measure_space(),
        }
        return {store: space for store, space in spaces.items() if space is not None}

    def check_space(self, upload_bytes: int = 0) -> None:
        """Raise StorageFullError if new work and its uploads would leave a disk with less free space than its reserve."""
        for store, space in self.measure_disks().items():
            added = upload_bytes if store == "artifacts" else 0
            space.require(space.reserve + added, store=store)
        # A spare file sets disk space aside, so that SQLite can still delete rows on a full disk. Let that file grow
        # only after the check above. Otherwise it could take space that accepted jobs need.
        if self.database.space is not None:
            self.database.space.keep_spare()

    def webhook_secret(self, tenant: str) -> str:
        return webhook_secret(self.pepper, tenant)


def open_storage(args: ApiArgs) -> Storage:
    """Open the stores for a server: create what is missing, migrate the database, and check that the artifacts are its own.

    Keys that a restored backup has made valid are revoked again.
    Raises ConfigError. At a first start it raises the artifact store's errors too.
    """
    pepper = _prepare_folder(args.folder)
    database = open_database(args.database_url)
    try:
        storage = _assemble(args, database, pepper)
        command = f"AIPROD_DATA={shlex.quote(str(args.folder))} aiprod storage adopt"
        if storage.pairing.start(adopt_command=command):
            with suppress(*STORE_ERRORS):  # the dispatchers' maintenance tries again
                storage.revocations.apply()
    except BaseException:
        database.close()  # closing removes SQLite's log, which would damage a backup that is restored next
        raise
    storage.artifacts.make_private()
    return storage


def find_storage(args: ApiArgs) -> Storage | None:
    """Open the stores without migrating the database, or return None if there is none yet. Raises ConfigError."""
    database = find_database(args.database_url)
    return None if database is None else _assemble(args, database, _prepare_folder(args.folder))


def find_or_create_storage(args: ApiArgs) -> Storage:
    """Open the stores without migrating the database, and create what is missing. Raises ConfigError."""
    pepper = _prepare_folder(args.folder)
    return _assemble(args, find_or_create_database(args.database_url), pepper)


def _assemble(args: ApiArgs, database: Database, pepper: bytes) -> Storage:
    files = FileStore(database, max_bytes=args.queue.max_file_bytes, has_retention=args.retention_hours is not None)
    return Storage(
        database=database,
        jobs=JobStore(database, args.queue, retention_hours=args.retention_hours),
        batches=BatchStore(database, files, max_live=args.queue.max_batches),
        files=files,
        live=LiveJobs(database),
        ended=EndedJobs(database, gpu_hour_price=args.analytics.gpu_hour_price),
        audit_log=AuditLog(database),
        outbox=Outbox(database),
        gauges=GaugeReader(database),
        keys=KeyStore(database, pepper),
        tenants=TenantStore(database),
        leftovers=Leftovers(database),
        awaited=AwaitedVideos(database),
        artifacts=ArtifactStore(args.artifacts_url, timeouts=SHORT_TIMEOUTS, links=args.links, reserve_bytes=args.reserve_bytes),
        folder=args.folder,
        pepper=pepper,
        reserve_bytes=args.reserve_bytes,
    )


def _prepare_folder(folder: Path) -> bytes:
    """Create the data folder, keep what is ours in it from other users, and return the pepper."""
    with translate_folder_errors(folder):
        make_private_folder(folder)
        artifacts = folder / "artifacts"
        if is_dir(artifacts) and not is_private(artifacts) and has_only_artifacts(artifacts):  # as an earlier release has left it
            make_private(artifacts)
            if not _is_shared(folder):
                make_private(folder)
        for loras in {file.parent for file in folder.glob("loras/*/*@*.safetensors")}:
            make_private(loras)
        for name in ("pepper", LOCK_FILE):
            make_private(folder / name)
        return _pepper(folder)


def _is_shared(folder: Path) -> bool:
    """Return whether a data folder serves others too: it is a volume, has rights that somebody chose, or has other files."""
    if folder.is_mount() or stat.S_IMODE(folder.stat().st_mode) != DEFAULT_FOLDER_MODE:
        return True
    return any(entry.name not in OWN_NAMES and not entry.name.startswith("jobs.sqlite") for entry in folder.iterdir())


def check_shared_storage(args: ApiArgs, *, machines: int) -> None:
    """Raise ConfigError if the cluster has several machines and its storage serves only one."""
    if machines > 1 and (error := args.fits_one_machine_only):
        raise ConfigError(f"the cluster has {machines} machines and {error}")
    if machines > 1 and not os.environ.get("AIPROD_PEPPER"):
        raise ConfigError(f"the cluster has {machines} machines; set AIPROD_PEPPER to the same long random text on all of them")


def _pepper(folder: Path) -> bytes:
    """Return the server's secret: $AIPROD_PEPPER, or a random one that is created with the data folder."""
    if given := os.environ.get("AIPROD_PEPPER"):
        return given.encode()
    path = folder / "pepper"
    if not exists(path):
        with tempfile.NamedTemporaryFile(dir=folder) as drawn:  # readable by this user only
            drawn.write(secrets.token_bytes(PEPPER_BYTES))
            drawn.flush()
            with suppress(FileExistsError):  # another process was first
                os.link(drawn.name, path)
        sync(folder, "pepper")
    pepper = path.read_bytes()
    if len(pepper) < PEPPER_BYTES:
        raise ConfigError(f"{path} is too short; set AIPROD_PEPPER to the old secret, or delete the file, which invalidates all API keys")
    return pepper
