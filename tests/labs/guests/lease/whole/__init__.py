"""Three emulated members with everything: Incus, Ceph, OVN and Apelora's package. See docs/contributing.md."""
