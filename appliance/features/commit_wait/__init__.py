"""Build, test and report the module that keeps a commit waiting for its standby."""
