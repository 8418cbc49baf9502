"""Convert torchvision's weights of RAFT, an optical flow network, into the files that the stage `optical_flow` loads."""

from pathlib import Path
from tempfile import TemporaryDirectory

from torch import Tensor

from aiprod_components.errors import CheckpointError, InvalidRequestError
from aiprod_components.files.presence import exists
from aiprod_components.files.user_files import write_file
from aiprod_components.models.checkpoint import read_state_dict, save_model
from aiprod_components.models.flow.raft import RAFT
from aiprod_components.models.flow.raft_published import RAFT_CONFIGS


def convert_raft(source: Path, folder: Path) -> str:
    """Convert torchvision's file `source` to raft.safetensors and raft.json in `folder`, which is created if it is missing.

    Returns the model's size: "raft_large" or "raft_small". Raises InvalidRequestError if the files exist already, and
    CheckpointError if `source` does not hold torchvision's RAFT.
    """
    for target in (folder / "raft.safetensors", folder / "raft.json"):
        if exists(target):
            raise InvalidRequestError(f"{target} is there already and stays as it is; name another folder, or remove it", field="folder")
    if not folder.absolute().parent.is_dir():
        raise InvalidRequestError(f"folder {folder.parent} does not exist; make it first", field="folder")
    size, network = read_raft(source)
    folder.mkdir(exist_ok=True)
    with TemporaryDirectory() as temporary:
        save_model(network, Path(temporary) / "raft")
        # Sorting puts raft.json before raft.safetensors. The config must be written first, because a family counts the
        # network as present as soon as its weights exist.
        for file in sorted(Path(temporary).iterdir()):
            write_file(folder / file.name, file.read_bytes())
    return size


def read_raft(source: Path) -> tuple[str, RAFT]:
    """Load torchvision's file for inference. Return its size ("raft_large" or "raft_small") and the network.

    Raises CheckpointError.
    """
    weights = read_state_dict(source)
    size, network = _network_of(weights, source)
    network.load_state_dict(weights)
    return size, network.eval().requires_grad_(False)


def _network_of(weights: dict[str, Tensor], source: Path) -> tuple[str, RAFT]:
    """Find the RAFT whose parameter names and shapes match `weights`. Return its size, and that network with no weights loaded."""
    given = {name: tuple(tensor.shape) for name, tensor in weights.items()}
    for size, config in RAFT_CONFIGS.items():
        network = RAFT(config)
        if {name: tuple(tensor.shape) for name, tensor in network.state_dict().items()} == given:
            return size, network
    raise CheckpointError(f"{source} is of another network than torchvision's {' and '.join(RAFT_CONFIGS)}; name one of their files")
