"""How messages about damage or a full disk begin. Releases up to 0.4.0 recognize the cause by these words."""

DAMAGED_PAGES = "the source has damaged pages"
NEEDS_SPACE = "the base backup needs"
NOTICED = "PostgreSQL has found damaged data"
