"""The Bare Metal API, with the official clients and a real Keystone."""
