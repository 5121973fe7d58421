"""Fencing and failover on real Incus clusters."""
