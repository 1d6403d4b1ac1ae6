"""The audit log: each change and each denial on this member."""
