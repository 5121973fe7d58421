"""Three Incus members in network namespaces, with simulated BMCs."""
