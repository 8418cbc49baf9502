# The miniature's optical flow, second round: windows show whole things, from whose outlines the motion of their plain inside follows.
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
start_from: raft
schedule: {steps: 1200, learning_rate: 1.0e-3, ema_decay: 0.995, checkpoint_every_seconds: 120}
seed: 1
threads: 1
precision: float32
size: 128
crops: [96, 128]
num_frames: 3
frame_rates: [4, 8, 16, 16, 16]
batch: 4
updates: 4
decay: 0.8
noise: 0.01
mix:
  two_objects: 0.3
  patterns: 0.6
  cameras: 0.3
  motions: [moves left, moves right, moves up, moves down, bounces, orbits, grows, shrinks, spins]
