"""The status page: what it shows (overview.py), how that reaches it (feed.py), and its files (serving.py, static/)."""
