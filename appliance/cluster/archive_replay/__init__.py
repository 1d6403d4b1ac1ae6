"""The replay of the archive before a promotion that gives up data (R34)."""
