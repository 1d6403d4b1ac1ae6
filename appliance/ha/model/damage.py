"""How a base backup reports damage on its source. A 0.1.0 node process accepts no new field in a job's result."""

DAMAGED_PAGES = "the source has damaged pages"
