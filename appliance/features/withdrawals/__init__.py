"""Keep withdrawn access withdrawn after a restore or the rollback of an upgrade."""
