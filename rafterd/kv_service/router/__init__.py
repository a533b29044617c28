"""The client's side of a Redis group: routes, lanes, detours and follower reads."""
