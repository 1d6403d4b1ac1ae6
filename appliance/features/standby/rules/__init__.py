"""The pure rules of a standby cluster."""
