"""Operations of several linked clusters: all prepare, one decides, and all go forward (R30)."""
