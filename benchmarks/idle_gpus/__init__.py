"""How long a simulated card waits for its host, on the real server at true size."""
