"""The pure rules of backups: requests, schedules and the phases of a restore."""
