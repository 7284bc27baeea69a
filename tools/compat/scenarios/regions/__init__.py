"""The parts of mirror_regions.py: the clusters and their link, the clients, and the checks of the logs."""
