"""`appliance init`: `plan` validates the arguments, and `write` creates one directory per host."""
