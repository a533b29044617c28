"""`rafter-cli`, and the backups, archives and imports that it makes."""
