"""Three PostgreSQL hosts in, one highly available PostgreSQL out."""

__version__ = "0.7.0.dev1"
