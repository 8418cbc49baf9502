"""How long a simulated GPU waits for its host, on the real server at true size."""
