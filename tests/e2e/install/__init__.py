"""Installation, upgrades and the shared configuration."""
