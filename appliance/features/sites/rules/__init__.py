"""The pure rules of linked sites and of their arbiter."""
