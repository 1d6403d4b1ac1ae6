"""The module that keeps each pooled client's settings apart, and its status."""
