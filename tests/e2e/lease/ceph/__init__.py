"""The network lease with real Ceph and real kernels."""
