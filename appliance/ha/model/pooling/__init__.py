"""Pooled clients, and the session module that keeps them apart."""
