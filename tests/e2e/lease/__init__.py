"""The network lease."""
