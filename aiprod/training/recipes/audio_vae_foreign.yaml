# The miniature's audio VAE, second round: it learns sounds that people upload. The latents of the miniature's own sounds stay what they are.
component: audio_vae
model: {sample_rate: 16000, window: 512, hop: 125, bands: 64, latent_channels: 32, width: 128, halvings: 3}
start_from: audio_vae
kept: 1.0
schedule: {steps: 700, learning_rate: 1.0e-3, ema_decay: 0.99}
seed: 1
threads: 1
sounds: {batch: 16, latents: 33, sounding: 0.8, foreign: 0.7}
kl_weight: 1.0e-5
