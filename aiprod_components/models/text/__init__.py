"""Work on prompts: detect their language, count their tokens, and rewrite them with a language model."""
