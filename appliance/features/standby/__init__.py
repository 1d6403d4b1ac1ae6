"""Standby clusters, which follow another PostgreSQL server or its WAL archive."""
