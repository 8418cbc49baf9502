"""Choose a replica's GPU, and manage the weights and the working memory on it."""
