# The miniature's latent downsampler to 3/4 of the size; the low clips, here the larger, are those of the x2 upsampler.
# At this factor bicubic resizing wins, because the VAE at 48x48 limits the quality.
component: upsampler_3_4
model: {latent_channels: 64, width: 96, blocks: 3, numerator: 3, denominator: 4}
schedule: {steps: 4000, learning_rate: 2.0e-3}
threads: 1
cache: runs/cache
low: {size: 64, num_frames: 33, count: 8000}
high: {size: 48, num_frames: 33, count: 3000}
mix: {}
batch: 8
blur: 0.05
