"""Links between clusters: tokens, connections on the Raft port, and the exchange of cards."""
