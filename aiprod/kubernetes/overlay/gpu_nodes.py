"""List the Kubernetes node labels that identify each GPU model, so that a pool's pods run on nodes with the right GPU."""

from typing import Any

from aiprod.capacity.gpus import BARE_SIZE, SIZE, find_gpu

# The keys of node labels that describe a GPU.
PRODUCT_LABEL = "nvidia.com/gpu.product"  # set by NVIDIA's GPU feature discovery
MEMORY_LABEL = "nvidia.com/gpu.memory"  # the GPU's memory in MiB; also set by GPU feature discovery
GKE = "cloud.google.com/gke-accelerator"
KARPENTER = "karpenter.k8s.aws/instance-gpu-name"
EKS = "eks.amazonaws.com/instance-gpu-name"  # EKS in Auto Mode
# MEMORY_LABEL shows at least this fraction of a GPU's nominal memory. It can show less than all, since error
# correction (ECC) takes some memory.
MIN_REPORTED_FRACTION = 0.9

# For each GPU model, the values that each label may have on a node with that GPU.
LABELS: dict[str, dict[str, list[str]]] = {
    "L4": {PRODUCT_LABEL: ["NVIDIA-L4"], GKE: ["nvidia-l4"], KARPENTER: ["l4"], EKS: ["l4"]},
    "RTX 4090": {PRODUCT_LABEL: ["NVIDIA-GeForce-RTX-4090"]},
    "RTX 5090": {PRODUCT_LABEL: ["NVIDIA-GeForce-RTX-5090"]},
    "L40S": {PRODUCT_LABEL: ["NVIDIA-L40S"], KARPENTER: ["l40s"], EKS: ["l40s"]},
    # The A100 has no KARPENTER or EKS entry, since AWS gives the 40 GB and the 80 GB model the same name.
    "A100": {
        PRODUCT_LABEL: ["NVIDIA-A100-SXM4-80GB", "NVIDIA-A100-80GB-PCIe"],
        GKE: ["nvidia-a100-80gb"],
    },
    "A100 of 40 GB": {
        PRODUCT_LABEL: ["NVIDIA-A100-SXM4-40GB", "NVIDIA-A100-PCIE-40GB"],
        GKE: ["nvidia-tesla-a100"],
    },
    "H100": {
        PRODUCT_LABEL: ["NVIDIA-H100-80GB-HBM3", "NVIDIA-H100-PCIe", "NVIDIA-H100-NVL"],
        GKE: ["nvidia-h100-80gb", "nvidia-h100-mega-80gb"],
        KARPENTER: ["h100"],
        EKS: ["h100"],
    },
    "RTX PRO 6000": {
        PRODUCT_LABEL: ["NVIDIA-RTX-PRO-6000-Blackwell-Server-Edition", "NVIDIA-RTX-PRO-6000-Blackwell-Workstation-Edition"],
        GKE: ["nvidia-rtx-pro-6000"],
    },
    "H200": {
        PRODUCT_LABEL: ["NVIDIA-H200", "NVIDIA-H200-NVL"],
        GKE: ["nvidia-h200-141gb"],
        KARPENTER: ["h200"],
        EKS: ["h200"],
    },
    "B200": {PRODUCT_LABEL: ["NVIDIA-B200"], GKE: ["nvidia-b200"], KARPENTER: ["b200"], EKS: ["b200"]},
}


def node_affinity(accelerator: str) -> dict[str, Any]:
    """Return a pod's node affinity for a GPU model such as H100, or for a memory size such as 80GB.

    A node with a model of LABELS matches by any provider's label. In all other cases, a node matches if its GPU has enough memory.
    """
    gpu = find_gpu(accelerator)
    is_size = SIZE.fullmatch(accelerator) or BARE_SIZE.fullmatch(accelerator)
    if gpu.name in LABELS and not is_size:
        labels = LABELS[gpu.name]
        choices = [{"key": key, "operator": "In", "values": labels[key]} for key in labels]
    else:
        min_mebibytes = int(gpu.nominal_gb * 1e9 * MIN_REPORTED_FRACTION / 2**20)
        choices = [{"key": MEMORY_LABEL, "operator": "Gt", "values": [str(min_mebibytes)]}]
    terms = {"nodeSelectorTerms": [{"matchExpressions": [choice]} for choice in choices]}
    return {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}
