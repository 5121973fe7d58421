"""Notifications, alert rules and the dashboard."""
