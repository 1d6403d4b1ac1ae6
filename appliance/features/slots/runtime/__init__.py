"""The node's work on replication slots: the control loop's part, and the slot service."""
