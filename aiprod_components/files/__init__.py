"""Read, hash and write users' files safely."""
