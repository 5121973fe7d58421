"""Three emulated servers with a real kernel, lvmlockd, sanlock, a watchdog and Incus. See docs/contributing.md."""
