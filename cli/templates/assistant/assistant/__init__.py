"""The modules of worker.py."""
