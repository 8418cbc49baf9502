# The miniature's sound beside the pictures, second round: the pictures learn to follow a given sound.
component: sound_stream
model:
  sound: {latent_channels: 32, width: 128, heads: 4, attention_blocks: 4, convolution_blocks: 0, periods: [0.125, 20.0]}
  video_width: 192
  bridge_width: 96
  lag: 4.0
start_from: sound_stream
listening: true
schedule: {steps: 200, learning_rate: 1.5e-3, warmup: 0.05, ema_decay: 0.98}
seed: 1
threads: 1
cache: runs/cache
clips:
  - {size: 64, num_frames: 33, count: 2800, batch: 36, weight: 1, mix: {motions: [bounces, moves left, moves right, moves up, moves down]}}
captions: {english_share: 0.5, dropout: 0.1, attribute_drop: 0.3}
# Where a thing is at what time is decided at high noise.
sigmas: {mean: 1.5, std: 1.0}
given: 0
apart: 0
bouncing: 0.8
