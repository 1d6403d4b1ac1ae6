"""The part of backups that runs in the node process, on threads beside the control loop."""
