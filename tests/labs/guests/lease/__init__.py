"""Members with the network lease, systemd and Ceph: in namespaces, or emulated with a kernel of their own."""
