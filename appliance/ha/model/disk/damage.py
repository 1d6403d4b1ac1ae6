"""How messages about damage or a full disk begin."""

DAMAGED_PAGES = "the source has damaged pages"
NEEDS_SPACE = "the base backup needs"
NOTICED = "PostgreSQL has found damaged data"
