"""A member's disks and its data directory."""
