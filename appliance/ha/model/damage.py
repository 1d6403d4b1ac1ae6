"""How a base backup reports damage or a full disk. A 0.1.0 node process accepts no new field in a job's result."""

DAMAGED_PAGES = "the source has damaged pages"
NEEDS_SPACE = "the base backup needs"
NOTICED = "PostgreSQL has found damaged data"
