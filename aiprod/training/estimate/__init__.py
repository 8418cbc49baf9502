"""Estimate the time, memory and disk that training a new model needs."""
