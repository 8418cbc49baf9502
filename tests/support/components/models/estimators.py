"""Stand-ins for the estimators of depth and poses: the library's networks, tiny and with random weights."""

import torch
from transformers import (
    GLPNConfig,
    GLPNForDepthEstimation,
    GLPNImageProcessorPil,
    VitPoseBackboneConfig,
    VitPoseConfig,
    VitPoseForPoseEstimation,
    VitPoseImageProcessorPil,
)


def write_depth_estimator(folder, *, seed=0):
    torch.manual_seed(seed)
    sizes = {"num_encoder_blocks": 2, "depths": [1, 1], "hidden_sizes": [8, 16], "num_attention_heads": [1, 2]}
    sizes |= {"sr_ratios": [2, 1], "patch_sizes": [7, 3], "strides": [4, 2], "mlp_ratios": [2, 2], "decoder_hidden_size": 8}
    GLPNForDepthEstimation(GLPNConfig(**sizes)).save_pretrained(folder)
    GLPNImageProcessorPil(size_divisor=32).save_pretrained(folder)
    return folder


def write_pose_estimator(folder, *, score, joints=17, experts=1):
    torch.manual_seed(0)
    sizes = {"hidden_size": 16, "num_hidden_layers": 1, "num_attention_heads": 2, "num_experts": experts, "part_features": 4}
    model = VitPoseForPoseEstimation(VitPoseConfig(backbone_config=VitPoseBackboneConfig(**sizes, out_indices=[1]), num_labels=joints))
    torch.nn.init.constant_(model.head.conv.bias, score)
    model.save_pretrained(folder)
    VitPoseImageProcessorPil().save_pretrained(folder)
    return str(folder)
