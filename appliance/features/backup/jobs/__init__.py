"""Work that reads or writes the repository. It runs in a child process of the node."""
