"""The settings of activity sampling, and the events for findings and signals."""
