"""The formulas, and their comparison with a cluster. No I/O."""
