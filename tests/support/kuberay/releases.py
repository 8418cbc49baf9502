"""Install a release's service on the node, with that release's own commands and image."""

import io
import subprocess
import tarfile

from tests.support.kuberay.images import ROOT, import_aiprod
from tests.support.kuberay.site import IMAGE, Site


def install_release(commit, overlay, folder):
    """Let a release serve on all three GPUs, and return its cluster's name."""
    with tarfile.open(fileobj=io.BytesIO(subprocess.check_output(["git", "archive", commit], cwd=ROOT))) as archive:
        archive.extractall(folder, filter="data")
    import_aiprod(f"{IMAGE}:{commit}", source=folder)
    released = Site(overlay, source=folder)
    released.init("--gpus", "H100:3", "--storage-class", "standard-rwx", "--image", f"{IMAGE}:{commit}")
    released.keep_one_api_pod()
    return released.fill_gpus()
