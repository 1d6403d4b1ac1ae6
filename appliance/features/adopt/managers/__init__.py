"""The old managers: how to read their configuration, retire them, and return a server to them."""
