"""The parts of measure-streaming.py."""
