# The miniature's latent upsampler to 3/2 of the size; the low clips are those of the x2 upsampler.
component: upsampler_3_2
model: {latent_channels: 64, width: 96, blocks: 3, numerator: 3, denominator: 2}
schedule: {steps: 4000, learning_rate: 2.0e-3}
threads: 1
cache: runs/cache
low: {size: 64, num_frames: 33, count: 8000}
high: {size: 96, num_frames: 33, count: 2500}
mix: {}
batch: 8
blur: 0.05
