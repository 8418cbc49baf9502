# The miniature's optical flow: RAFT with narrow layers.
component: raft
model:
  feature_widths: [24, 24, 32, 48, 64]
  context_widths: [24, 24, 32, 48, 96]
  bottleneck: true
  context_norm: false
  levels: 2
  radius: 3
  correlation_widths: [64]
  flow_widths: [32, 16]
  motion_width: 48
  hidden: 48
  kernels: [[3, 3]]
  head_width: 64
  mask_width: 64
schedule: {steps: 3000, learning_rate: 1.0e-3}
threads: 1
size: 128
crops: [48, 64, 96]
num_frames: 3
frame_rates: [4, 8, 16]
batch: 4
updates: 3
decay: 0.8
noise: 0.01
mix: {two_objects: 0.3, patterns: 0.5, cameras: 0.3}
