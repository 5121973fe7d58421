"""Crashes, failovers and replication of the database."""
