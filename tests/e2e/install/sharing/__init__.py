"""The shared configuration, on hosts without systemd."""
