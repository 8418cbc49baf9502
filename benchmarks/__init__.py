"""Measurements of the product, with a package for each subject. Each file says what it measures."""
