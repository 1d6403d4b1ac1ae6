"""The pure rules of an adoption: admission of requests, and the Raft leader's steps."""
