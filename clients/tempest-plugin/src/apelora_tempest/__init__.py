"""Tempest API tests for the typed node maintenance of Apelora."""
