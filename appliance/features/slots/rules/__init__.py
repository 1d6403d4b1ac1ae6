"""The pure rules for physical slots (R15) and logical slots (R21)."""
