"""Read and convert weights tensor by tensor, from folders, single files, GGUF and quantized formats."""
