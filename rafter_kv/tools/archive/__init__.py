"""Point-in-time archives, and what treats their restore points and backups alike."""
