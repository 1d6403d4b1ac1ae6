"""Backups, point-in-time recovery and restore drills with pgBackRest (R18, R19)."""
