# The miniature's audio VAE: 16 latents a second, each for 8 frames of a spectrogram with 64 bands.
component: audio_vae
model: {sample_rate: 16000, window: 512, hop: 125, bands: 64, latent_channels: 32, width: 128, halvings: 3}
schedule: {steps: 2400, learning_rate: 2.0e-3, ema_decay: 0.998}
threads: 1
sounds: {batch: 16, latents: 33, sounding: 0.8}
kl_weight: 1.0e-4
