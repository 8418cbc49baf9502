"""Open everything that outlives the server's processes: the job database, the artifact store and the server's secret."""

import os
import secrets
import tempfile
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from aiprod_components.errors import ConfigError
from deployments.config.settings import ApiArgs
from deployments.disks import Space
from deployments.jobs.acts import ActLog
from deployments.jobs.analytics import EndedJobs
from deployments.jobs.batches import BatchStore
from deployments.jobs.database import Database, open_database
from deployments.jobs.files import FileStore
from deployments.jobs.gauges import GaugeReader
from deployments.jobs.keys import KeyStore, webhook_secret
from deployments.jobs.live import LiveJobs
from deployments.jobs.outbox import Outbox
from deployments.jobs.store import JobStore
from deployments.jobs.tenants import TenantStore
from deployments.storage.artifacts import ArtifactStore, sync
from deployments.storage.buckets import BRIEF
from deployments.storage.data_folder import data_errors

PEPPER_BYTES = 32


@dataclass(frozen=True)
class Storage:
    """The stores of one server. Their methods block: call them in a thread."""

    database: Database
    jobs: JobStore
    batches: BatchStore
    files: FileStore
    live: LiveJobs
    ended: EndedJobs
    acts: ActLog
    outbox: Outbox
    gauges: GaugeReader
    keys: KeyStore
    tenants: TenantStore
    artifacts: ArtifactStore
    pepper: bytes
    reserve_bytes: int | None = None

    def measure_disks(self) -> dict[str, Space]:
        """Return the space of `database` and `artifacts`, where they are on this machine's disks."""
        sqlite = self.database.space
        spaces = {
            "database": None if sqlite is None else sqlite.measure(self.reserve_bytes),
            "artifacts": self.artifacts.measure_space(),
        }
        return {store: space for store, space in spaces.items() if space is not None}

    def check_space(self, upload_bytes: int = 0) -> None:
        """Raise StorageFullError if new work, with its uploads, would take from a disk's reserve."""
        if self.database.space is not None:
            self.database.space.keep_spare()
        for store, space in self.measure_disks().items():
            added = upload_bytes if store == "artifacts" else 0
            space.require(space.reserve + added, store=store)

    def webhook_secret(self, tenant: str) -> str:
        return webhook_secret(self.pepper, tenant)


def open_storage(args: ApiArgs) -> Storage:
    """Open the stores that the arguments name, and create what is missing. Raises ConfigError."""
    with data_errors(args.folder):
        args.folder.mkdir(parents=True, exist_ok=True)
        pepper = _pepper(args.folder)
    database = open_database(args.database_url)
    files = FileStore(database, max_bytes=args.queue.max_file_bytes)
    return Storage(
        database=database,
        jobs=JobStore(database, args.queue, retention_hours=args.retention_hours),
        batches=BatchStore(database, files, max_live=args.queue.max_batches),
        files=files,
        live=LiveJobs(database),
        ended=EndedJobs(database, gpu_hour_price=args.analytics.gpu_hour_price),
        acts=ActLog(database),
        outbox=Outbox(database),
        gauges=GaugeReader(database),
        keys=KeyStore(database, pepper),
        tenants=TenantStore(database),
        artifacts=ArtifactStore(args.artifacts_url, patience=BRIEF, links=args.links, reserve_bytes=args.reserve_bytes),
        pepper=pepper,
        reserve_bytes=args.reserve_bytes,
    )


def check_shared_storage(args: ApiArgs, *, machines: int) -> None:
    """Raise ConfigError if the cluster has several machines and its storage serves only one."""
    if machines > 1 and (fault := args.fits_one_machine_only):
        raise ConfigError(f"the cluster has {machines} machines and {fault}")
    if machines > 1 and not os.environ.get("AIPROD_PEPPER"):
        raise ConfigError(f"the cluster has {machines} machines; set AIPROD_PEPPER to the same long random text on all of them")


def _pepper(folder: Path) -> bytes:
    """Return the server's secret: $AIPROD_PEPPER, or a random one that is created with the data folder."""
    if given := os.environ.get("AIPROD_PEPPER"):
        return given.encode()
    path = folder / "pepper"
    if not path.exists():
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
