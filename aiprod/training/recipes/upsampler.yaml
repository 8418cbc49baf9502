# The miniature's x2 latent upsampler.
component: upsampler
model: {latent_channels: 64, width: 80, blocks: 2}
schedule: {steps: 3200, learning_rate: 2.0e-3}
threads: 1
cache: runs/cache
num_frames: 33
half_size: 64
half_count: 8000
full_count: 2000
mix: {}
batch: 8
blur: 0.05
