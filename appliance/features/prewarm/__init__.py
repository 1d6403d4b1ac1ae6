"""Keep the primary's cached blocks in the standbys' shared buffers, in databases with the extension pg_prewarm."""
