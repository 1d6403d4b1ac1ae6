"""The stored part of backups: their settings, their records in the cluster state, and their log commands (format 2)."""
