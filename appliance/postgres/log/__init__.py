"""PostgreSQL's log. Users can write into it, so an entry may start a check or become advice, and proves nothing."""
