"""The request sequences. Each module has CASES, a dictionary of functions that run once against each cluster."""
