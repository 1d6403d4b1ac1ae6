"""Find damaged pages, and repair them from another member (R29)."""
