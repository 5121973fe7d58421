"""The package on hosts with a real systemd and Incus."""
