"""`appliance arbiter`: one small process in a third place, without PostgreSQL and without Raft."""
