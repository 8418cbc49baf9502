# Optical flow, third round, for real footage: textured layers that move over each other. A few scenes keep what it knows of flat shapes.
# So small a network finds the motion to about a pixel; variational refinement gives the rest. Where the network finds no motion, the
# refinement keeps it at zero, or a plain background would move with the objects on it.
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
schedule: {steps: 4400, learning_rate: 2.0e-3, warmup: 0.02, ema_decay: 0.995, checkpoint_every_seconds: 240}
seed: 2
threads: 1
precision: float32
size: 128
crops: [80, 80, 96, 112]
num_frames: 2
frame_rates: [8, 16, 16]
batch: 1
layers: {batch: 5, textures: 384, top_speed: 20, weight: 6}
updates: 4
coarse_updates: 3
decay: 0.8
noise: 0.01
mix:
  two_objects: 0.3
  patterns: 0.6
  cameras: 0.3
  motions: [moves left, moves right, moves up, moves down, bounces, orbits, grows, shrinks, spins]
