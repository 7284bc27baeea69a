"""The cases of accidents.py, and what they share."""
