"""Users, their permissions, and the ACL log."""
