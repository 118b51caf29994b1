"""The implementation of measure-time-series.py."""
