"""The policy that says whose work goes next."""
