"""The modules of measure-app-queries.py and publish-benchmarks.py."""
