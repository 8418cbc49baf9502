# The miniature's video VAE, first round, from scratch: 16x in space, 4x in time, 64 channels. vae_motion.yaml continues from it.
# Resampling shortcuts, near-zero residual branches and a small initial variance keep it from stalling at the mean colour. Norms cover
# only channels, so chunks and tiles match whole clips. Batches hold many short clips, or it forgets colours. Extra blocks sit at the
# cheap coarse levels. The world's orbits and bounces have a top speed, because the VAE smears objects that cross half a token per frame.
component: vae
model:
  widths: [32, 64, 128, 128]
  latent_channels: 64
  attention_heads: 8
  attention_window: 4
  residual_blocks: [1, 1, 2, 2]
start_from: null
schedule: {steps: 6000, learning_rate: 8.0e-4}
threads: 1
# Batches need many scenes more than long clips: with few, the network learns their colours and forgets the others. Stills teach
# what things look like for a tenth of a clip's cost, short clips how things move, long ones that nothing drifts.
clips:
  - {batch: 64, num_frames: 1, size: 64, weight: 3, final_weight: 0.2}
  - {batch: 16, num_frames: 1, size: 128, weight: 2, final_weight: 0.2}
  - {batch: 14, num_frames: 5, size: 64, weight: 3, final_weight: 3}
  - {batch: 4, num_frames: 5, size: 128, weight: 3, final_weight: 3}
  - {batch: 4, num_frames: 17, size: 64, weight: 2, final_weight: 4}
  - {batch: 2, num_frames: 9, size: 128, weight: 0, final_weight: 3}
mixes:
  - {weight: 8, mix: {}}
  - {weight: 2, mix: {two_objects: 0.4, patterns: 0.8, cameras: 0.3}}
# The squared error weighs the objects, which are a twentieth of the picture; the absolute error keeps flat areas flat.
mse_weight: 1.0
l1_weight: 0.05
kl_weight: 2.0e-5
