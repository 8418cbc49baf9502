"""Stand-ins for the images that the manifests name, made in seconds and without a registry.

An image has only its own files. Every container also gets this machine's /usr, Python and environments, read-only.
AIPROD's has the source and the variables that the Dockerfile gives it. `make test-image` tests the real one.

    python -m tests.support.kuberay.images spec     adds those mounts to the OCI spec on stdin
    python -m tests.support.kuberay.images import   imports all images but AIPROD's into containerd
"""

import compileall
import hashlib
import io
import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory

ROOT = Path(__file__).parents[3]
ENVIRONMENT = Path(sys.prefix).resolve()
PREVIOUS = ROOT / "build/kuberay/previous"  # tests/kuberay/install_release writes it
PATH = "/usr/bin:/usr/sbin"
USERS = {"root": 0, "postgres": 999, "aiprod": 10001}
# All pods start on the same two cores.
SLOW_STARTS = {
    "RAY_agent_register_timeout_ms": "300000",
    "RAY_worker_register_timeout_seconds": "300",
    "REPORTER_UPDATE_INTERVAL_MS": "15000",
    "RAY_DASHBOARD_STARTUP_TIMEOUT_S": "300",
    "RAY_DASHBOARD_SUBPROCESS_MODULE_WAIT_READY_TIMEOUT": "300",
}
POSTGRES = """#!/bin/sh -e
if [ ! -e "$PGDATA/PG_VERSION" ]; then
    echo "$POSTGRES_PASSWORD" > /tmp/password
    initdb -U "$POSTGRES_USER" --pwfile /tmp/password --auth-host scram-sha-256 -E UTF8
    echo "host all all all scram-sha-256" >> "$PGDATA/pg_hba.conf"
    echo "CREATE DATABASE $POSTGRES_DB" | postgres --single postgres
fi
chmod 700 "$PGDATA"
exec postgres -h '*'
"""


def with_mounts(spec):
    """Return containerd's default spec with this machine's programs, and without its low limit of open files."""
    for path in dict.fromkeys(("/usr", "/etc/alternatives", "/etc/ssl", sys.base_prefix, str(ENVIRONMENT), str(PREVIOUS))):
        spec["mounts"].append({"destination": path, "source": path, "type": "bind", "options": ["rbind", "ro"]})
    del spec["process"]["rlimits"]
    return spec


def import_image(names, files, environment=ENVIRONMENT, **config):
    """Give containerd an image of one layer. `files` has a text or a path for each of its paths."""
    layer = io.BytesIO()
    accounts = {
        "etc/passwd": "".join(f"{name}:x:{number}:{number}::/tmp:/bin/sh\n" for name, number in USERS.items()),
        "etc/group": "".join(f"{name}:x:{number}:\n" for name, number in USERS.items()),
    }
    links = {name: f"usr/{name}" for name in ("bin", "sbin", "lib", "lib64")} | {"opt/venv": str(environment)}
    with tarfile.open(fileobj=layer, mode="w") as archive:
        for name, target in links.items():
            link = tarfile.TarInfo(name)
            link.type, link.linkname = tarfile.SYMTYPE, target
            archive.addfile(link)
        for name, content in (accounts | files).items():
            if isinstance(content, Path):
                archive.add(content.resolve(), name)
            else:
                _add(archive, name, content.encode())
    layers = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer.getvalue()).hexdigest()}"]}
    architecture = subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip()
    described = {"architecture": architecture, "os": "linux", "config": config, "rootfs": layers}
    listed = [{"Config": "config.json", "RepoTags": names, "Layers": ["layer.tar"]}]
    image = io.BytesIO()
    with tarfile.open(fileobj=image, mode="w") as archive:
        _add(archive, "layer.tar", layer.getvalue())
        _add(archive, "config.json", json.dumps(described).encode())
        _add(archive, "manifest.json", json.dumps(listed).encode())
    subprocess.run(["ctr", "-n", "k8s.io", "images", "import", "-"], input=image.getvalue(), stdout=subprocess.DEVNULL, check=True)


def import_aiprod(*names, source=ROOT, environment=ENVIRONMENT, plugins=None):
    """Import what the Dockerfile of a checkout copies into /app, with its variables. `plugins` is a folder of installed ones."""
    dockerfile = (source / "Dockerfile").read_text().replace("\\\n", " ")
    build, _, final = dockerfile.partition(" AS cpu\n")
    variables = {"PATH": PATH}
    for line in re.findall(r"^ENV (.*)", final, re.MULTILINE):
        variables |= dict(pair.replace("$PATH", variables["PATH"]).split("=", 1) for pair in line.split())
    variables["PYTHONPATH"] = "/app:/stand-in:/plugins"  # the environment's editable installation names another folder
    variables |= SLOW_STARTS
    with TemporaryDirectory() as folder:
        app = Path(folder, "app")
        for line in re.findall(r"^COPY (.*) \S+$", build, re.MULTILINE):
            for name in line.split():
                (app / name).parent.mkdir(parents=True, exist_ok=True)
                if (source / name).is_dir():
                    shutil.copytree(source / name, app / name, symlinks=True, dirs_exist_ok=True)
                else:
                    shutil.copy2(source / name, app / name)
        compileall.compile_dir(app, quiet=1, ddir="/app")
        files = {"app": app, "stand-in": Path(__file__).with_name("in_pods")} | ({"plugins": plugins} if plugins else {})
        listed = [f"{name}={value}" for name, value in variables.items()]
        import_image(names, files, environment, Env=listed, WorkingDir="/app", User="10001:10001")


def import_others():
    given = Path(os.environ["KUBERAY_PROGRAMS"])
    import_image(["localhost/pause:1"], {"pause": Path(shutil.which("catatonit"))}, Entrypoint=["/pause", "-P"])
    chart = (given / "chart/values.yaml").read_text()
    operator = ":".join(re.search(rf"^  {key}: (\S+)", chart, re.MULTILINE)[1] for key in ("repository", "tag"))
    import_image([operator], {"manager": given / "ray-operator"}, User="65532:65532")
    stores = re.findall(r"image: (\S+)", (ROOT / "k8s/components/stores/stores.yaml").read_text())
    postgresql = max(Path("/usr/lib/postgresql").glob("*/bin"))
    files = {"start": POSTGRES, "opt/bin/versitygw": given / "versitygw"}
    import_image(stores, files, Entrypoint=["/start"], Env=[f"PATH={postgresql}:/opt/bin:{PATH}"])


def _add(archive, name, content):
    entry = tarfile.TarInfo(name)
    entry.size, entry.mode = len(content), 0o755
    archive.addfile(entry, io.BytesIO(content))


if __name__ == "__main__":
    if sys.argv[1] == "spec":
        json.dump(with_mounts(json.load(sys.stdin)), sys.stdout)
    else:
        import_others()
