"""Recovery beside production: `backup find`, `open`, `close` and `extract`."""
