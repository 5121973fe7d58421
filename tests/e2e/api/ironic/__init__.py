"""Holds beside a real Ironic, through the gateway and through the plugin."""
