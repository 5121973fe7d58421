"""The labs of benches/recovery and benches/worker."""
