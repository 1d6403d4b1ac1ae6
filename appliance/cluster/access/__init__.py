"""The members' keys, and access that was withdrawn."""
