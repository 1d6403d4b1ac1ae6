"""Search the archive before a promotion that gives up data."""
