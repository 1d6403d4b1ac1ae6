"""The archive and the repository, as a member observes and uses them."""
