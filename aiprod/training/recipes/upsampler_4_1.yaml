# The miniature's x4 latent upsampler; the high clips are among those of the x2 upsampler.
component: upsampler_4_1
model: {latent_channels: 64, width: 96, blocks: 2, numerator: 4}
schedule: {steps: 9000, learning_rate: 2.0e-3}
threads: 1
cache: runs/cache
low: {size: 32, num_frames: 33, count: 1000}
high: {size: 128, num_frames: 33, count: 1000}
mix: {}
batch: 4
blur: 0.05
