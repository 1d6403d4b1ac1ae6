"""PostgreSQL settings that fit the hosts. See README.md."""
