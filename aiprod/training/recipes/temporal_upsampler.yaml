# The miniature's latent upsampler to twice the frame rate, at the size of a finished video.
component: temporal_upsampler
model: {latent_channels: 64, width: 64, blocks: 2, numerator: 1, temporal: true}
schedule: {steps: 700, learning_rate: 2.0e-3}
threads: 1
cache: runs/cache
low: {size: 128, num_frames: 33, count: 2000}
high: {size: 128, num_frames: 65, count: 600, frame_rate: 32}
mix: {}
batch: 4
blur: 0.05
