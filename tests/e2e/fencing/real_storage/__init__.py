"""Three emulated Incus members on clustered LVM."""
