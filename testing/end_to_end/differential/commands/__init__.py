"""Runs every command on a standalone mongod and on cstore in standalone mode, and compares the replies."""
