"""How long a planned stop of the primary may take."""
