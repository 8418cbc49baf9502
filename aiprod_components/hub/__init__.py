"""Find models on the Hugging Face Hub, download them, and keep them in its cache."""
