"""The pure part: samples in, summaries and findings out."""
