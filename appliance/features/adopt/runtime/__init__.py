"""The parts of an adoption that run in the node process."""
