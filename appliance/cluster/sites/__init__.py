"""Two linked sites in the cluster state: which one may accept writes (R25, R26)."""
