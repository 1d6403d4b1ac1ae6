"""The pure rules for zones."""
