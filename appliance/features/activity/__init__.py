"""Sample the sessions, keep their history, and name what makes the application hang."""
